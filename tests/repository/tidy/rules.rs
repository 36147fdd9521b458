//! Each rule is a function from text to findings, and reads no files. The lists of what is allowed
//! come first; the tests at the end have text that breaks each rule.

use crate::text::Word;
use crate::text::is_identifier;
use crate::text::leading_identifier;
use crate::text::without_comments_and_strings;
use crate::text::words;

// What is allowed: edit here, and ARCHITECTURE.md with it.

pub(crate) struct Layer {
    pub(crate) name: &'static str,
    /// Layers it may name besides itself and the crate `domain`.
    may_name: &'static [&'static str],
    /// Identifiers it may not contain, and why.
    banned: &'static [(&'static str, &'static str)],
}

pub(crate) const LAYERS: &[Layer] = &[
    Layer {
        name: "domain",
        may_name: &[],
        banned: &[
            ("tokio", "rules do no I/O"),
            ("tonic", "rules do not know the wire"),
            ("rocksdb", "rules read through `View`"),
            ("fs", "rules do no I/O"),
            ("net", "rules do no I/O"),
            ("env", "settings are arguments"),
            ("Instant", "`now` is an argument"),
            ("SystemTime", "`now` is an argument"),
            ("rand", "randomness is stamped before proposing"),
            ("async", "rules do not wait"),
        ],
    },
    Layer { name: "disk", may_name: &[], banned: &[] },
    Layer { name: "tls", may_name: &[], banned: &[] },
    Layer { name: "store", may_name: &["disk"], banned: &[] },
    Layer { name: "raft", may_name: &["disk"], banned: &[] },
    Layer {
        name: "replica",
        may_name: &["raft", "store", "disk"],
        banned: &[
            ("tonic", "the wire belongs to `api`"),
            ("prost", "the wire belongs to `api`, the log's bytes to `raft`"),
            ("async", "a member is stepped; waiting is the caller's"),
        ],
    },
    Layer { name: "rpc", may_name: &["tls"], banned: &[] },
    Layer { name: "source", may_name: &["rpc", "store", "tls", "disk"], banned: &[] },
    Layer {
        name: "api",
        may_name: &["replica", "source", "rpc", "store", "tls", "disk"],
        banned: &[
            ("rocksdb", "the API translates and stores nothing"),
            ("Store", "it may read the files of a checkpoint, but live rows only through `Reader`"),
        ],
    },
];

/// Small modules at the top of core that every layer may name. They name no layer themselves.
const LEAVES: &[&str] = &["cgroup", "clock", "log_throttle"];

/// The consensus library's crates; only the layer `raft` may use them.
const RAFT_CRATES: &[&str] = &["raft", "raft_proto"];

const WIDTH_MAX: usize = 100;
const LINES_MAX: usize = 700;
pub(crate) const LINES_REPORTED: usize = 500;
pub(crate) const MODULES_REPORTED: usize = 15;

/// Spelt in halves, so that this file passes its own rule.
const UNFINISHED: &[&str] = &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("todo", "!")];

/// Forbidden arrows, groups and words of one file, given its path below `core/src`. The paths of
/// the crate `domain` begin with `domain/`.
pub(crate) fn layering(path: &str, source: &str) -> Vec<String> {
    let code = without_comments_and_strings(source);
    let area = area(path);
    let layer = LAYERS.iter().find(|layer| layer.name == area);
    // After these lines `raft::` is our layer: a local name hides the library's.
    let ours = ["use crate::raft;", "mod raft;"];
    let raft_is_ours = ours.iter().any(|name| code.contains(name));
    let top = if area == "domain" { "core" } else { "core/src" };
    let mut found = Vec::new();
    for (number, line) in (1..).zip(code.lines()) {
        // The compiler keeps `domain` from naming another layer.
        let mut problems = if area == "domain" { vec![] } else { crate_paths(line, area, layer) };
        problems.extend(climbing(path, line));
        for (word, reason) in layer.map_or(&[][..], |layer| layer.banned) {
            if words(line).any(|found| found.text == *word) {
                problems.push(format!("`{word}` in {area}: {reason}"));
            }
        }
        if area != "raft" && !raft_is_ours {
            problems.extend(raft_library(line));
        }
        found.extend(problems.iter().map(|what| format!("{top}/{path}:{number}: {what}")));
    }
    found
}

/// `store` for `store/batch.rs`, `clock` for `clock.rs`.
pub(crate) fn area(path: &str) -> &str {
    let first = path.split('/').next().unwrap_or(path);
    first.strip_suffix(".rs").unwrap_or(first)
}

fn crate_paths(line: &str, area: &str, layer: Option<&Layer>) -> Vec<String> {
    let mut found = Vec::new();
    for word in words(line).filter(|word| word.text == "crate") {
        let Some(path) = word.after.strip_prefix("::") else {
            continue;
        };
        let target = leading_identifier(path);
        if target.is_empty() {
            found
                .push("one `use crate::<module>::…` a line, so that arrows can be searched".into());
            continue;
        }
        let allowed = match layer {
            Some(layer) => {
                target == layer.name || layer.may_name.contains(&target) || LEAVES.contains(&target)
            }
            None if LEAVES.contains(&area) => !is_layer(target),
            None => true,
        };
        if !allowed {
            found.push(format!("{area} may not name `crate::{target}`"));
        }
    }
    found
}

/// A `super` path that leaves its layer: `crate_paths` would not see that arrow.
fn climbing(path: &str, line: &str) -> Option<String> {
    let depth = path.split('/').filter(|part| *part != "mod.rs").count();
    for word in words(line).filter(|word| word.text == "super") {
        let mut steps = 1;
        let mut rest = word.after;
        while let Some(next) = rest.strip_prefix("::super") {
            steps += 1;
            rest = next;
        }
        let target = rest.strip_prefix("::").map_or("", leading_identifier);
        if steps > depth || (steps == depth && is_layer(target)) {
            return Some("a path that climbs out of its layer: write `crate::…`".into());
        }
    }
    None
}

fn raft_library(line: &str) -> Option<String> {
    let names_it = |word: &Word<'_>| {
        let parent = word.before.strip_suffix("::");
        let begins_a_path = parent.is_none_or(|parent| !parent.ends_with(is_identifier));
        let is_a_path = word.after.starts_with("::") || word.before.trim_end().ends_with("use");
        RAFT_CRATES.contains(&word.text) && begins_a_path && is_a_path
    };
    words(line)
        .find(names_it)
        .map(|word| format!("`{}` is the library: only core/src/raft may name it", word.text))
}

pub(crate) fn unfinished(path: &str, source: &str) -> Vec<String> {
    let mark = |line: &str| UNFINISHED.iter().find(|mark| line.contains(**mark)).copied();
    (1..)
        .zip(source.lines())
        .filter_map(|(number, line)| Some((number, mark(line)?)))
        .map(|(number, mark)| format!("{path}:{number}: `{mark}`: finish it, or open an issue"))
        .collect()
}

/// Comments that are wider than the code: rustfmt does not wrap them. Rows of tables cannot be
/// wrapped.
pub(crate) fn wide_comments(path: &str, source: &str) -> Vec<String> {
    let is_wide = |line: &str| {
        let comment = line.trim_start().strip_prefix("//");
        let text = comment.map(|it| it.trim_start_matches(['/', '!', ' ']));
        text.is_some_and(|text| !text.starts_with('|')) && line.chars().count() > WIDTH_MAX
    };
    let wide = (1..).zip(source.lines()).filter(|(_, line)| is_wide(line));
    wide.map(|(number, _)| format!("{path}:{number}: wrap the comment at {WIDTH_MAX}")).collect()
}

pub(crate) fn too_long(path: &str, source: &str) -> Option<String> {
    let lines = source.lines().count();
    (lines > LINES_MAX).then(|| format!("{path}: {lines} lines, the most is {LINES_MAX}"))
}

/// What a document names in backticks and the tree does not have. Paths may be short: below
/// `core`, `core/src` or `sidecar/src`.
pub(crate) fn named_but_absent(text: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    let roots = ["", "core/", "core/src/", "sidecar/src/"];
    let tops = ["core/", "sidecar/", "proto/", "tests/", "docs/", "helm/", ".ci/"];
    let plain = |c: char| is_identifier(c) || "/.-".contains(c);
    text.split('`')
        .skip(1)
        .step_by(2)
        .filter(|name| name.contains('/') && name.chars().all(plain))
        .filter(|name| {
            tops.iter().any(|top| name.starts_with(top))
                || [".rs", ".proto", ".md"].iter().any(|end| name.ends_with(end))
        })
        .filter(|name| !roots.iter().any(|root| exists(&format!("{root}{name}"))))
        .map(|name| format!("`{name}` is named and does not exist"))
        .collect()
}

/// The RPCs of a proto file that the document does not mention.
pub(crate) fn rpcs_not_mentioned(proto: &str, document: &str) -> Vec<String> {
    let code = without_comments_and_strings(proto);
    code.lines()
        .filter_map(|line| line.trim_start().strip_prefix("rpc "))
        .map(leading_identifier)
        .filter(|rpc| !words(document).any(|word| word.text == *rpc))
        .map(|rpc| format!("RPC {rpc} is not in docs/concepts/compatibility.md"))
        .collect()
}

fn is_layer(name: &str) -> bool {
    LAYERS.iter().any(|layer| layer.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_none(findings: &[String]) {
        assert!(findings.is_empty(), "{}", findings.join("\n"));
    }

    #[test]
    fn a_forbidden_arrow_is_found() {
        let bad = [
            ("api/etcd/kv.rs", "use crate::store::Store;"),
            ("raft/log/interface.rs", "use crate::store::Store;"),
            ("api/etcd/kv.rs", "    let log = crate::raft::log::open();"),
            ("replica/step/apply.rs", "use crate::api::etcd::convert;"),
            ("raft/driver.rs", "use crate::replica::Replica;"),
            ("store/batch.rs", "use crate::raft::Index;"),
            ("store/batch.rs", "use crate::server::Server;"),
            ("disk/volume.rs", "use crate::store::Row;"),
            ("clock.rs", "use crate::store::Store;"),
            ("api/etcd/kv.rs", "use crate::{domain::Key, replica::Replica};"),
            ("store/batch.rs", "use super::super::raft::Index;"),
            ("store/mod.rs", "use super::raft::Index;"),
            ("store/mod.rs", "pub use super::super::Anything;"),
        ];
        for (path, line) in bad {
            assert_eq!(layering(path, line).len(), 1, "{path}: {line}");
        }
    }

    #[test]
    fn an_allowed_arrow_passes() {
        let good = [
            ("api/etcd/kv.rs", "use crate::replica::Replica;\nuse metastore_domain::KeyRange;"),
            (
                "replica/step/apply.rs",
                "use crate::raft::Entry;\nuse crate::store::Store;\nuse crate::clock::Clock;",
            ),
            (
                "raft/log/interface.rs",
                "use raft::prelude::Entry;\nuse crate::disk::faults::damaged;",
            ),
            (
                "domain/src/mvcc/put.rs",
                "use super::super::revision::Revision;\nuse crate::{\n View};",
            ),
            ("store/mod.rs", "mod tests { use super::*; }"),
            (
                "replica/write/proposer.rs",
                "pub(crate) fn f() -> crate::raft::Handle {}\nuse crate::raft;\nraft::new()",
            ),
            ("server.rs", "use crate::api::Api;\nuse crate::store::Store;"),
            ("store/batch.rs", "// never `crate::raft::x`\nlet s = \"crate::api::x\";"),
        ];
        for (path, source) in good {
            assert_none(&layering(path, source));
        }
    }

    #[test]
    fn a_banned_word_is_found_in_code_only() {
        let bad = [
            ("domain/src/lease/expiry.rs", "use std::time::Instant;"),
            ("domain/src/lease/expiry.rs", "let id = rand::random();"),
            ("domain/src/lease/expiry.rs", "std::fs::read(path)"),
            ("domain/src/txn/evaluate.rs", "async fn f() {}"),
            ("domain/src/txn/evaluate.rs", "fn f(e: raft::Entry) {}"),
            ("replica/read/reader.rs", "pub async fn read() {}"),
            ("replica/read/reader.rs", "Err(tonic::Status::ok(\"\"))"),
            ("api/etcd/kv.rs", "let db = rocksdb::DB::open();"),
            ("api/etcd/kv.rs", "use crate::store::Store;"),
            ("api/etcd/kv.rs", "use raft::prelude::Message;"),
            ("server.rs", "fn f() -> Vec<raft::eraftpb::Entry> {}"),
        ];
        for (path, line) in bad {
            assert_eq!(layering(path, line).len(), 1, "{path}: {line}");
            assert_none(&layering(path, &format!("//! {line}\n/* {line}\n */ r#\"{line}\"#")));
        }
        assert_none(&layering(
            "domain/src/kv/key.rs",
            "let operand = grand; let c = '\"'; fn f<'a>() {}",
        ));
    }

    #[test]
    fn unfinished_and_long_files_are_found() {
        let note = format!("fn f() {{\n    // {}: later\n}}", UNFINISHED.first().unwrap());
        assert_eq!(unfinished("a.rs", &note).len(), 1);
        assert!(unfinished("a.rs", &note).first().unwrap().starts_with("a.rs:2:"));
        assert!(too_long("a.rs", &"x\n".repeat(LINES_MAX + 1)).is_some());
        assert!(too_long("a.rs", &"x\n".repeat(LINES_MAX)).is_none());
    }

    #[test]
    fn a_wide_comment_is_found_but_not_a_table_or_code() {
        let long = "x ".repeat(WIDTH_MAX / 2);
        let source = format!("//! | {long} |\nlet s = \"{long}\";\n    /// {long}");
        assert_eq!(wide_comments("a.rs", &source), ["a.rs:3: wrap the comment at 100"]);
    }

    #[test]
    fn a_named_file_that_is_absent_is_found() {
        let exists = |path: &str| ["core/src/store/columns.rs", "docs/design"].contains(&path);
        let text = "`store/columns.rs`, `core/src/store/columns.rs`, `docs/design`, `and/or`, \
                    `/health`, `tests/*`, but `store/absent.rs` and `docs/absent.md`";
        assert_eq!(
            named_but_absent(text, exists),
            [
                "`store/absent.rs` is named and does not exist",
                "`docs/absent.md` is named and does not exist"
            ]
        );
    }

    #[test]
    fn an_rpc_that_the_page_forgets_is_found() {
        let proto =
            "service KV {\n  // rpc Old(A)\n  rpc Range(A) returns (B);\n  rpc RangeStream(A);\n}";
        assert_eq!(
            rpcs_not_mentioned(proto, "| KV.RangeStream | done |"),
            ["RPC Range is not in docs/concepts/compatibility.md"]
        );
        assert_none(&rpcs_not_mentioned(proto, "Range, RangeStream"));
    }
}
