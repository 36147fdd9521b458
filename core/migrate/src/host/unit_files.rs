//! The text of systemd's unit files, and the output of `busctl`.

use std::path::Path;

/// The name prefixes of the directives that restrict a unit's process. `LockPersonality` and
/// `RestrictSUIDSGID` are left out: RHEL 8's `systemd-run` refuses them, and no check needs them.
const SANDBOX_PREFIXES: [&str; 18] = [
    "AmbientCapabilities",
    "Bind",
    "CapabilityBoundingSet",
    "Group",
    "Inaccessible",
    "Limit",
    "LogsDirectory",
    "MemoryDenyWriteExecute",
    "NoNewPrivileges",
    "Private",
    "Protect",
    "Read",
    "RestrictAddressFamilies",
    "StateDirectory",
    "SupplementaryGroups",
    "SystemCall",
    "TemporaryFileSystem",
    "UMask",
];

/// The name and the value of each directive in `text`, in order.
pub(super) fn directives(text: &str) -> Vec<(String, String)> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    let joined = lines.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let assignments = joined.lines().filter_map(|line| line.split_once('='));
    assignments.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())).collect()
}

/// Replaces the specifiers that stand for the unit's name, so that `value` means the same in a unit
/// with another name. `unit` is not an instance of a template, and has no dash in its name.
pub(super) fn with_name(value: &str, unit: &str) -> String {
    let prefix = unit.trim_end_matches(".service");
    let resolve = |part: &str| {
        let short = ["%N", "%p", "%P", "%j", "%J"].into_iter();
        short.fold(part.replace("%n", unit), |text, specifier| text.replace(specifier, prefix))
    };
    value.split("%%").map(resolve).collect::<Vec<_>>().join("%%")
}

/// The text of a drop-in that makes a unit run the program `core` with `arguments`. The exit codes
/// 64 and 65 mean wrong settings and unusable data, which a restart cannot fix.
pub(super) fn drop_in(core: &Path, arguments: &[String]) -> String {
    let words = [core.display().to_string()].into_iter().chain(arguments.iter().cloned());
    let line = words.map(|word| quoted(&word.replace('%', "%%"))).collect::<Vec<_>>().join(" ");
    format!(
        "[Service]\nExecStart=\nExecStart={line}\nRestartPreventExitStatus=64 65\n\
         TimeoutStartSec=infinity\n"
    )
}

/// Extracts the sandbox directives from `files`, the output of `systemctl cat`. It skips those that
/// `systemd-run` cannot handle: values with `%` specifiers, and directives that are missing from
/// `known`, the output of `systemctl show`. A unit ignores an unknown directive, but `systemd-run`
/// fails.
pub(super) fn sandbox_directives(files: &str, known: &str) -> Vec<String> {
    let is_known = |name: &str| {
        // systemd accepts old names such as `ReadWriteDirectories`, but lists only
        // `ReadWritePaths`.
        let start = format!("{}=", name.replace("Directories", "Paths"));
        known.lines().any(|line| line.starts_with(&start))
    };
    let mut found = Vec::new();
    for (name, value) in directives(files) {
        // `BindsTo` begins with `Bind`, but is a dependency and not a restriction.
        let restricts =
            SANDBOX_PREFIXES.iter().any(|start| name.starts_with(start)) && name != "BindsTo";
        if restricts && !value.contains('%') && is_known(&name) {
            found.push(format!("{name}={value}"));
        }
    }
    found
}

/// The strings in the output of `busctl`, which quotes them as C does.
pub(super) fn quoted_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut bytes = text.bytes();
    // `any` consumes the bytes up to and including the next opening quote.
    while bytes.any(|byte| byte == b'"') {
        let mut word = Vec::new();
        while let Some(byte) = bytes.next().filter(|byte| *byte != b'"') {
            word.push(if byte == b'\\' { unescaped(&mut bytes) } else { byte });
        }
        words.push(String::from_utf8_lossy(&word).into_owned());
    }
    words
}

/// Decodes the escape sequence that follows a backslash.
fn unescaped(rest: &mut impl Iterator<Item = u8>) -> u8 {
    match rest.next().unwrap_or(b'\\') {
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        // Three octal digits.
        first @ b'0'..=b'3' => {
            rest.take(2).fold(first - b'0', |octal, digit| (octal << 3) | (digit & 7))
        }
        other => other,
    }
}

/// Quotes one word of a directive. `$` is not escaped, so `ExecStart=` still expands variables.
pub(super) fn quoted(word: &str) -> String {
    let is_special = |letter: char| letter.is_whitespace() || "\"'\\;".contains(letter);
    if word.is_empty() || word.contains(is_special) {
        format!("\"{}\"", word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
    } else {
        word.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_keep_their_spaces_quotes_and_variables() {
        let printed =
            r#"a(sasbttttuii) 1 "/bin/etcd" 5 "etcd" "$ARGS" "" "{\"a\": 1}" "\303\244%" false 0"#;
        let words = quoted_words(printed);
        assert_eq!(words, ["/bin/etcd", "etcd", "$ARGS", "", "{\"a\": 1}", "ä%"]);
        let line = r#"ExecStart=/bin/core $ARGS "" "{\"a\": 1}" ä%%"#;
        assert!(drop_in(Path::new("/bin/core"), &words[2..]).lines().any(|found| found == line));
    }

    #[test]
    fn every_escape_of_busctl_is_decoded() {
        let printed = r#"as 1 "A=\a\b\f\n\r\t\v\\\"\'\001$b""#;
        assert_eq!(quoted_words(printed), ["A=\x07\x08\x0c\n\r\t\x0b\\\"'\x01$b"]);
    }

    #[test]
    fn a_command_keeps_its_meaning_in_another_unit() {
        let text =
            "[Service]\r\nExecStart=etcd \\\n# --old \\\n  --name %p-%H %%n %n\n;ExecStart=a";
        let [(name, value)] = &directives(text)[..] else { unreachable!() };
        assert_eq!(name, "ExecStart");
        assert_eq!(with_name(value, "etcd.service"), "etcd  --name etcd-%H %%n etcd.service");
    }

    #[test]
    fn the_sandbox_has_nothing_that_affects_the_running_unit() {
        let files = "[Unit]\nBindsTo=a\n[Service]\nRuntimeDirectory=etcd\nExecStopPost=/bin/rm\n\
                     # PrivateTmp=no\nProtectHome = yes\nReadWritePaths=/a \\\n/b\nStateDirectory=%p\n\
                     PrivateNovelty=yes\nReadWriteDirectories=/c\n";
        let known = "BindsTo=\nProtectHome=\nReadWritePaths=\nRuntimeDirectory=\nStateDirectory=";
        assert_eq!(
            sandbox_directives(files, known),
            ["ProtectHome=yes", "ReadWritePaths=/a  /b", "ReadWriteDirectories=/c"]
        );
    }
}
