//! What the compiler does not check: which layer may name which, what a layer may not do, that
//! files do not import each other in a circle, how long a file may be, the rules for plain Rust,
//! and that documents name files and headings that exist. Crowded folders and long pages get
//! advice, and fail no test.
//!
//! Needs only std, so `make tidy` compiles it alone, in a second. This file reads the tree. The
//! rules and their own tests are in the other files.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::path::PathBuf;

mod circles;
mod pages;
mod plain;
mod rules;
mod text;

use circles::circles;
use circles::crowded;
use circles::folder_circles;
use pages::broken_links;
use pages::broken_mentions;
use pages::long_page;
use plain::long_closures_over_it;
use plain::packed_lets;
use rules::LAYERS;
use rules::LINES_REPORTED;
use rules::MODULES_REPORTED;
use rules::area;
use rules::layering;
use rules::named_but_absent;
use rules::rpcs_not_mentioned;
use rules::too_long;
use rules::unfinished;
use rules::wide_comments;
use text::is_identifier;
use text::lines_of_code;
use text::without_comments_and_strings;
use text::without_tests;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

/// Every file below `dir` as (path from the root, text); what is not text is left out.
fn files(dir: &str) -> Vec<(String, String)> {
    files_ending_in(dir, "")
}

fn files_ending_in(dir: &str, end: &str) -> Vec<(String, String)> {
    let root = root();
    let mut open = vec![root.join(dir)];
    let mut found = Vec::new();
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(&dir).into_iter().flatten() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            if path.is_symlink()
                || [".git", "target", "node_modules", "__pycache__", "bin"].contains(&&*name)
            {
                continue;
            }
            if path.is_dir() {
                open.push(path);
            } else if name.ends_with(end)
                && let Ok(text) = fs::read_to_string(&path)
            {
                let path = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
                found.push((path, text));
            }
        }
    }
    found.sort();
    found
}

fn sources() -> Vec<(String, String)> {
    let written_by_hand = |path: &str| match path.rsplit('/').next().unwrap().rsplit_once('.') {
        Some((_, end)) => ["rs", "proto", "go", "py", "js", "mjs", "ts", "txt"].contains(&end),
        None => true,
    };
    let dirs = ["core", "sidecar", "proto", "tests", ".ci"];
    dirs.iter().flat_map(|dir| files(dir)).filter(|(path, _)| written_by_hand(path)).collect()
}

/// Every Markdown page of the repository.
fn pages() -> Vec<(String, String)> {
    let pages = files_ending_in("", ".md");
    assert!(pages.iter().any(|(path, _)| path.starts_with("docs/")), "docs/ has no pages");
    pages
}

/// The text at a path from the root: empty if it is not text, `None` if there is nothing.
fn read(path: &str) -> Option<String> {
    let path = root().join(path);
    path.exists().then(|| fs::read_to_string(&path).unwrap_or_default())
}

/// Prints a remark, although the test passes: not into the captured output.
fn remark(text: &str) {
    std::io::stderr().write_all(text.as_bytes()).unwrap();
}

fn assert_none(findings: &[String]) {
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n"));
}

#[test]
fn layers_name_only_what_they_may() {
    let core = [files("core/src"), files("core/domain/src")].concat();
    let below = |path: &str| {
        path.strip_prefix("core/src/").or(path.strip_prefix("core/")).map(str::to_owned)
    };
    for layer in LAYERS {
        let is_there =
            core.iter().any(|(path, _)| below(path).is_some_and(|p| area(&p) == layer.name));
        assert!(is_there, "the layer {} is gone: then its rules check nothing", layer.name);
    }
    let rust = core.iter().filter(|(path, _)| path.ends_with(".rs"));
    let findings: Vec<_> =
        rust.flat_map(|(path, text)| layering(&below(path).unwrap(), text)).collect();
    assert_none(&findings);
}

#[test]
fn the_two_processes_do_not_depend_on_each_other() {
    for (package, other) in [("core", "metastore-sidecar"), ("sidecar", "metastore-core")] {
        let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
        assert!(!manifest.contains(other), "{package} must not depend on {other}");
    }
}

/// The chart restarts no pod for a setting of the sidecar, so core must not depend on one.
#[test]
fn core_reads_none_of_the_sidecars_settings() {
    let is_in_path = |c: char| is_identifier(c) || c == '.';
    let mut read = BTreeSet::new();
    for (_, source) in files_ending_in("core/src", ".rs") {
        let source = source.replace(".clone()", "").replace("settings().", "settings.");
        for rest in source.split("settings.sidecar.").skip(1) {
            let path = rest.split(|c| !is_in_path(c)).next().unwrap();
            read.insert(path.trim_end_matches('.').to_owned());
        }
    }
    // Only `probe ready` uses the mode, and the chart has no such probe. Core's own retention only
    // stands in for a lost sidecar's, and a follower then keeps at least what the chart sets.
    assert_eq!(Vec::from_iter(read), ["compaction", "health.readiness_mode", "listen"]);
}

/// Cargo finds suites by itself only in a folder named `tests`.
#[test]
fn each_suite_is_listed_in_its_manifest() {
    for package in ["tests/e2e", "tests/integration", "tests/repository"] {
        let manifest = read(&format!("{package}/Cargo.toml")).unwrap();
        for (path, _) in files_ending_in(package, "main.rs") {
            let main = path.strip_prefix(package).unwrap().trim_start_matches('/');
            let suite = main.trim_end_matches("/main.rs");
            let entry = format!("{{ name = \"{suite}\", path = \"{main}\" }},");
            assert!(manifest.contains(&entry), "add to {package}/Cargo.toml: {entry}");
        }
    }
}

#[test]
fn no_file_is_too_long() {
    let rust: Vec<_> = sources().into_iter().filter(|(path, _)| path.ends_with(".rs")).collect();
    for (path, text) in &rust {
        let lines = text.lines().count();
        if lines > LINES_REPORTED {
            remark(&format!("{path}: {lines} lines: does it still have one subject?\n"));
        }
    }
    let findings: Vec<_> = rust.iter().filter_map(|(path, text)| too_long(path, text)).collect();
    assert_none(&findings);
}

/// The Rust files of each crate, with their paths below its `src`.
fn crates() -> [(&'static str, Vec<(String, String)>); 8] {
    [
        "core/src",
        "core/domain/src",
        "core/migrate/src",
        "sidecar/src",
        "proto/backups/src",
        "proto/messages/src",
        "proto/settings/src",
        "tests/framework/rust/src",
    ]
    .map(|dir| {
        let below = |(path, text): (String, String)| {
            Some((path.strip_prefix(dir)?.strip_prefix('/')?.to_owned(), text))
        };
        let all = files(dir).into_iter().filter_map(below);
        let rust: Vec<_> = all.filter(|(path, _)| path.ends_with(".rs")).collect();
        assert!(!rust.is_empty(), "{dir} is gone: then this test checks nothing");
        (dir, rust)
    })
}

#[test]
fn neither_files_nor_folders_import_each_other_in_a_circle() {
    let mut findings = Vec::new();
    for (dir, rust) in crates() {
        let all = circles(&rust).into_iter().chain(folder_circles(&rust));
        findings.extend(all.map(|circle| format!("{dir}: {}", circle.join(", "))));
    }
    remark(&format!("import circles of files or folders: {}\n", findings.len()));
    assert_none(&findings);
}

#[test]
fn crowded_folders_are_reported() {
    for (dir, rust) in crates() {
        for (file, modules) in crowded(&rust, MODULES_REPORTED) {
            remark(&format!("{dir}/{file}: {modules} modules: consider grouping them\n"));
        }
    }
}

#[test]
fn long_pages_are_reported() {
    for advice in pages().iter().filter_map(|(path, page)| long_page(path, page)) {
        remark(&format!("{advice}\n"));
    }
}

#[test]
fn the_lines_of_code_are_counted() {
    let mut all = 0;
    let mut without = 0;
    for (path, text) in sources().iter().filter(|(path, _)| path.ends_with(".rs")) {
        let code = without_comments_and_strings(text);
        all += lines_of_code(&code);
        if !path.starts_with("tests/") && !path.ends_with("tests.rs") {
            without += lines_of_code(&without_tests(&code));
        }
    }
    assert!(0 < without && without < all, "{without} of {all} lines");
    remark(&format!("lines of Rust: {without}, and {} of tests\n", all - without));
}

#[test]
fn no_comment_is_wider_than_the_code() {
    let all = sources();
    let rust = all.iter().filter(|(path, _)| path.ends_with(".rs"));
    assert_none(&rust.flat_map(|(path, text)| wide_comments(path, text)).collect::<Vec<_>>());
}

#[test]
fn each_let_has_one_binding() {
    let all = sources();
    let rust = all.iter().filter(|(path, _)| path.ends_with(".rs"));
    assert_none(&rust.flat_map(|(path, text)| packed_lets(path, text)).collect::<Vec<_>>());
}

#[test]
fn long_closures_name_their_argument() {
    let all = sources();
    let rust = all.iter().filter(|(path, _)| path.ends_with(".rs"));
    let findings = rust.flat_map(|(path, text)| long_closures_over_it(path, text));
    assert_none(&findings.collect::<Vec<_>>());
}

#[test]
fn nothing_is_left_unfinished() {
    let findings: Vec<_> =
        sources().iter().flat_map(|(path, text)| unfinished(path, text)).collect();
    assert_none(&findings);
}

#[test]
fn documents_name_files_that_exist() {
    let mut findings = Vec::new();
    for (path, page) in pages() {
        let folders = [Path::new(""), Path::new(&path).parent().unwrap()];
        let exists = |name: &str| folders.iter().any(|it| root().join(it).join(name).exists());
        let absent = named_but_absent(&page, exists);
        findings.extend(absent.iter().map(|what| format!("{path}: {what}")));
    }
    assert_none(&findings);
}

#[test]
fn links_in_pages_lead_to_files_and_headings_that_exist() {
    let findings: Vec<_> =
        pages().iter().flat_map(|(path, page)| broken_links(path, page, read)).collect();
    assert_none(&findings);
}

#[test]
fn code_and_chart_name_pages_and_headings_that_exist() {
    let is_code = |path: &str| path.ends_with(".rs") || path.ends_with(".proto");
    // The rules' tests name absent pages on purpose, and released interfaces never change.
    let exempt = ["tests/repository/tidy/", "tests/released/interfaces/"];
    let mut all = sources();
    all.retain(|(path, _)| is_code(path) && !exempt.iter().any(|dir| path.starts_with(dir)));
    all.extend(files("helm"));
    let findings: Vec<_> =
        all.iter().flat_map(|(path, text)| broken_mentions(path, text, read)).collect();
    assert_none(&findings);
}

#[test]
fn the_pages_and_headings_that_released_programs_name_exist() {
    let lists = files_ending_in("tests/released/interfaces", "links.txt");
    assert!(!lists.is_empty(), "no release has a links.txt");
    let findings: Vec<_> =
        lists.iter().flat_map(|(path, text)| broken_mentions(path, text, read)).collect();
    assert_none(&findings);
}

#[test]
fn comments_name_files_that_exist() {
    let all = sources();
    let findings = all.iter().filter(|(path, _)| path.ends_with(".rs")).flat_map(|(path, text)| {
        let is_page = |line: &&str| line.starts_with("//!") || line.starts_with("///");
        let page: Vec<_> = text.lines().map(str::trim_start).filter(is_page).collect();
        let own: Vec<_> = Path::new(path).ancestors().skip(1).take(2).collect();
        let absent = named_but_absent(&page.join("\n"), |name| {
            let bases = own.iter().copied().chain([Path::new(""), Path::new("proto")]);
            bases.map(|base| root().join(base).join(name)).any(|file| file.exists())
        });
        absent.into_iter().map(move |what| format!("{path}: {what}"))
    });
    assert_none(&findings.collect::<Vec<_>>());
}

#[test]
fn the_compatibility_page_mentions_every_rpc() {
    let page = fs::read_to_string(root().join("docs/concepts/compatibility.md")).unwrap();
    let protos = files("proto/etcd");
    let findings: Vec<_> =
        protos.iter().flat_map(|(_, proto)| rpcs_not_mentioned(proto, &page)).collect();
    assert_none(&findings);
}
