//! Reads the YAML file of etcd's `--config-file`. Most keys are the names of flags. The TLS
//! settings are nested in the blocks `client-transport-security` and `peer-transport-security`.

use std::io;
use std::path::Path;
use std::rc::Rc;

use super::entry::Entry;
use super::tree::{self, Malformed, Node, Value};
use crate::check::suspects::is_invisible;
use crate::effective::{EtcdSpelling, ValueSource};
use crate::finding::{ConfigError, Finding, Findings};
use crate::shown::redact_name_or_path;
use crate::table::flags::{CLIENT_BLOCK, Flag, IN_BLOCKS, PEER_BLOCK, key_of};
use crate::value::parse::{self, Parsed, refusal};
use crate::variable::Kind;

/// The settings that may be written as a YAML list, in addition to all lists of URLs.
const LISTS: [&str; 8] = [
    "cipher-suites",
    "client-cert-allowed-hostname",
    "cors",
    "host-whitelist",
    "initial-cluster",
    "log-outputs",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];
/// A longer key is cut in a message.
const KEY_MAX: usize = 64;

/// Converts `content`, which was read from `path`, to entries. Returns `None` after reporting an
/// error if the whole file is unusable. `refuse` builds that error from a reason and a remedy.
pub(super) fn read(
    path: &Path,
    content: io::Result<String>,
    refuse: impl Fn(String, &str) -> ConfigError,
    findings: &mut Findings,
) -> Option<Vec<Entry>> {
    let root = match parse_root(&content) {
        Ok(root) => root,
        Err(Unusable { mut reason, remedy }) => {
            let mut remedy = remedy.to_owned();
            // An invisible character is a likely cause of a syntax error, so the error mentions it.
            if let Some(invisible) = content.as_deref().ok().and_then(describe_invisible) {
                reason = format!("{reason}, and {invisible}");
                remedy = format!("replace it with a plain space, or else {remedy}");
            }
            findings.error(|| refuse(reason, &remedy));
            return None;
        }
    };

    let file = redact_name_or_path(&path.to_string_lossy());
    let mut reader = Reader { file, findings, entries: Vec::new() };
    if let Some(root) = root {
        for (key, value) in pairs(&root) {
            reader.read_top_level_key(&key, &value);
        }
    }
    Some(reader.entries)
}

/// Why the whole file cannot be used.
struct Unusable {
    reason: String,
    remedy: &'static str,
}

/// Returns the top-level node, which is a map or null. Returns `None` if the file has no document.
fn parse_root(content: &io::Result<String>) -> Result<Option<Rc<Node>>, Unusable> {
    let text = content.as_deref().map_err(|error| Unusable {
        reason: format!("cannot be read: {error}"),
        remedy: "write the path of a YAML file",
    })?;
    let root = tree::parse(text).map_err(|Malformed { line, reason }| Unusable {
        reason: format!("line {line} is not valid: {reason}"),
        remedy: "correct the file",
    })?;
    if let Some(root) = &root
        && !matches!(root.value, Value::Map(_) | Value::Null)
    {
        let reason = format!("line {} begins no map of keys and values", root.line);
        return Err(Unusable { reason, remedy: "write lines such as name: a" });
    }
    Ok(root)
}

/// Names the first invisible character outside comments. A text that was copied from a web page
/// often contains no-break spaces.
fn describe_invisible(content: &str) -> Option<String> {
    (1..).zip(content.lines()).find_map(|(number, line)| {
        let mut letters = line.chars().take_while(|it| *it != '#');
        // A soft hyphen and the joiners are legitimate in a name, but not in the syntax.
        let is_unseen = |letter: &char| {
            letter.is_whitespace()
                || is_invisible(*letter)
                || "\u{ad}\u{200c}\u{200d}".contains(*letter)
        };
        let invisible = letters.find(|it| !it.is_ascii_whitespace() && is_unseen(it))?;
        let code = u32::from(invisible);
        Some(format!("line {number} contains the invisible character U+{code:04X}"))
    })
}

/// Returns the keys and values of a map. Pairs that YAML's merge key `<<` includes come first, so
/// that the map's own pairs override them: if a key is repeated, the last value wins.
fn pairs(node: &Node) -> Vec<(Rc<Node>, Rc<Node>)> {
    let Value::Map(all) = &node.value else { return Vec::new() };
    let (merged, own): (Vec<_>, Vec<_>) =
        all.iter().cloned().partition(|(key, _)| scalar(key) == Some("<<"));
    let merged = merged.iter().flat_map(|(_, maps)| match &maps.value {
        // In a list of merged maps, YAML gives precedence to the first, so it must come last.
        Value::List(maps) => maps.iter().rev().flat_map(|map| pairs(map)).collect(),
        _ => pairs(maps),
    });
    merged.chain(own).collect()
}

fn scalar(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar(text) => Some(text.trim()),
        Value::Null => Some(""),
        Value::List(_) | Value::Map(_) => None,
    }
}

/// Whether a value contains nothing but blanks and `false`, so that ignoring it changes nothing.
fn is_blank_or_false(node: &Node) -> bool {
    match &node.value {
        Value::List(items) => items.iter().all(|item| is_blank_or_false(item)),
        Value::Map(pairs) => pairs.iter().all(|(_, value)| is_blank_or_false(value)),
        Value::Null | Value::Scalar(_) => matches!(scalar(node), Some("" | "false")),
    }
}

struct Reader<'r> {
    file: String,
    findings: &'r mut Findings,
    entries: Vec<Entry>,
}

impl Reader<'_> {
    /// Returns the key in lower case, because etcd ignores case. The name ends before any space or
    /// `=`, so that a mistyped `key=value` does not put the value into a message.
    fn name(key: &Node) -> String {
        let first = scalar(key).unwrap_or("?").split([' ', '=']).next().unwrap_or_default();
        first.chars().take(KEY_MAX).collect::<String>().to_ascii_lowercase()
    }

    /// How and where the file spells a setting, for messages.
    fn spelling(&self, name: String, key: &Node) -> EtcdSpelling {
        EtcdSpelling { name, place: Some(format!("{} line {}", self.file, key.line)) }
    }

    fn read_top_level_key(&mut self, key: &Node, value: &Node) {
        let name = Self::name(key);
        let written = self.spelling(name.clone(), key);
        match name.as_str() {
            CLIENT_BLOCK | PEER_BLOCK => self.read_block(&written, value),
            "discovery-config" => self.read_discovery_block(written, value),
            _ => self.read_setting(&name, written, value),
        }
    }

    /// Reads only the token of the block. The token stands for etcd's discovery service.
    fn read_discovery_block(&mut self, written: EtcdSpelling, block: &Node) {
        let is_given_token = |(key, value): &(Rc<Node>, Rc<Node>)| {
            Self::name(key) == "token" && !is_blank_or_false(value)
        };
        if let Some((_, token)) = pairs(block).into_iter().find(is_given_token) {
            self.add(Flag::find("discovery-token"), written, &token);
        }
    }

    /// Reads a top-level key that is not a block.
    fn read_setting(&mut self, name: &str, written: EtcdSpelling, value: &Node) {
        let flag = flag_of_top_level_key(name);
        match flag.and_then(|flag| proper_key_if_misplaced(flag, name)) {
            Some(_) if is_blank_or_false(value) => {}
            Some(key) => {
                let reason = "it has no effect at the top level, as in etcd";
                self.findings.warning(written.finding(reason, format!("write it as {key}")));
            }
            None => self.add(flag, written, value),
        }
    }

    fn read_block(&mut self, block: &EtcdSpelling, value: &Node) {
        if !matches!(value.value, Value::Map(_) | Value::Null) {
            let remedy = "write keys such as cert-file below it, indented";
            self.findings.error(|| block.finding("it is not a map", remedy));
        }
        for (key, value) in pairs(value) {
            let name = Self::name(&key);
            let written = self.spelling(format!("{}.{name}", block.name), &key);
            let is_client = block.name == CLIENT_BLOCK;
            if is_client && name == "allowed-cn" && !is_blank_or_false(&value) {
                let reason = "core cannot restrict clients by their CommonName";
                let remedy = "write allowed-hostname, or give rights to users of these names";
                self.findings.error(|| written.finding(reason, remedy));
                continue;
            }
            self.add(flag_in_block(&name, is_client), written, &value);
        }
    }

    fn add(&mut self, flag: Option<Flag>, written: EtcdSpelling, value: &Node) {
        let Some(flag) = flag else {
            if !is_blank_or_false(value) {
                self.findings.warning(unknown_key_warning(&written));
            }
            return;
        };
        let text = flag_text(flag, value).map_err(|it| written.finding(it.reason, it.remedy));
        self.entries.retain(|other| other.flag != flag);
        self.entries.push(Entry { flag, text, source: ValueSource::ConfigFile, written });
    }
}

fn flag_of_top_level_key(name: &str) -> Option<Flag> {
    match name {
        // These two keys are named differently from their flags.
        "socket-options" => Flag::find("socket-reuse-port"),
        "experimental-snapshot-catch-up-entries" => Flag::find("snapshot-catchup-entries"),
        // The file cannot name another file, so this key counts as unknown.
        "config-file" => None,
        _ => Flag::find(name),
    }
}

/// If the top-level key `name` is the name of a flag that belongs in a block, returns the proper
/// key. For example, `cert-file` must be written as `client-transport-security.cert-file`.
fn proper_key_if_misplaced(flag: Flag, name: &str) -> Option<String> {
    if flag.name != name {
        return None;
    }
    let proper_key = key_of(flag);
    (proper_key != name).then_some(proper_key)
}

/// The flag that the key `name` stands for in the client's or the peer's TLS block.
fn flag_in_block(name: &str, is_client: bool) -> Option<Flag> {
    let &(_, client_flag, peer_flag) = IN_BLOCKS.iter().find(|(key, _, _)| *key == name)?;
    Flag::find(if is_client { client_flag } else { peer_flag })
}

/// Builds the warning for an unknown key. It is not an error, because etcd ignores unknown keys,
/// and core must start with any file that etcd accepts.
fn unknown_key_warning(written: &EtcdSpelling) -> Finding {
    let nearest = Flag::nearest(&written.name).map(key_of).filter(|key| *key != written.name);
    let remedy = nearest.map_or("remove it".to_owned(), |key| format!("did you mean {key}?"));
    written.finding("there is no such key, so it has no effect", remedy)
}

/// Converts a YAML value to the text that the equivalent flag would be given.
fn flag_text(flag: Flag, node: &Node) -> Parsed<String> {
    let Some(kind) = flag.variable().map(|row| row.kind) else {
        // metastore does not support this setting, so it matters only whether the value is set.
        let list_or_map_text = if is_blank_or_false(node) { "" } else { "true" };
        return Ok(scalar(node).unwrap_or(list_or_map_text).to_owned());
    };
    let takes_list = kind == Kind::Urls || LISTS.contains(&flag.name);
    let text = match &node.value {
        Value::List(items) if takes_list => {
            let items: Option<Vec<_>> = items.iter().map(|item| scalar(item)).collect();
            let refused = || refusal("an item is a list or a map", "write one text in each item");
            return items.map(|items| items.join(",")).ok_or_else(refused);
        }
        Value::List(_) => return Err(refusal("it is a list", "write one value")),
        Value::Map(_) => {
            return Err(refusal("it is a map", "write one value, in quotes if it has braces"));
        }
        Value::Null | Value::Scalar(_) => scalar(node).unwrap_or_default(),
    };
    Ok(scalar_as_flag_text(flag, kind, text))
}

/// Rewrites the spellings that only the YAML file allows into those of a flag.
fn scalar_as_flag_text(flag: Flag, kind: Kind, text: &str) -> String {
    let expanded = float_as_integer(text);
    let number = expanded.as_deref().unwrap_or(text);
    match kind {
        // etcd reads YAML 1.1, in which these letters are booleans.
        _ if kind.is_switch() && text.eq_ignore_ascii_case("y") => "true".to_owned(),
        _ if kind.is_switch() && text.eq_ignore_ascii_case("n") => "false".to_owned(),
        // etcd reads a duration without a unit in this file as nanoseconds.
        Kind::Duration if parse::is_whole_number(number.trim_start_matches('-')) => {
            format!("{number}ns")
        }
        // A validity of 0 years counts as not set, so the default applies.
        Kind::Count(_) if flag.name == "self-signed-cert-validity" && number == "0" => {
            String::new()
        }
        Kind::Bytes | Kind::Count(_) | Kind::Milliseconds | Kind::Seconds => number.to_owned(),
        _ => text.to_owned(),
    }
}

/// Helm and jq write a large number as `8.589934592e+09`. Returns such a number in plain digits, if
/// it is whole and has at most 19 of them, so that it can fit in 64 bits.
fn float_as_integer(text: &str) -> Option<String> {
    let number = text.parse::<f64>().ok()?;
    let is_float = text.contains(['e', 'E', '.']);
    (is_float && number.fract() == 0.0 && number.abs() < 1e19).then(|| format!("{number:.0}"))
}
