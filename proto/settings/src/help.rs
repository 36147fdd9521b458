//! What both programs say about settings and versions on their command line.

use metastore_messages::ETCD_VERSION;
use textwrap::{Options, WordSeparator, WordSplitter};

use super::table::TABLE;
use super::table::flags::Flag;
use super::variable::{Kind, Process, Variable};

/// The commit that the programs were built from, as 12 hex digits. It is `unknown` if neither git
/// nor `METASTORE_BUILD_COMMIT` was available, and in a debug build from a git clone.
const COMMIT: &str = env!("BUILT_FROM");

/// The width of `--help`, in columns.
pub const HELP_WIDTH: usize = 100;

/// The last line of the short help, `-h`.
pub const MORE_HELP: &str = "Run with --help for examples, exit codes and all settings.";

const ALTERNATIVE_NAMES: &str = "As in etcd, each flag below can also be written as an ETCD_ \
    variable, or as a key in the YAML file that --config-file names. It is an error to give both \
    a flag and its ETCD_ variable. Most other flags of etcd are accepted with a warning.";

const PRECEDENCE_HEADING: &str = "If a setting is given more than once, the first of these wins:";

/// The sources of a setting, highest precedence first.
const PRECEDENCE: [&str; 3] =
    ["a flag", "a METASTORE_ variable", "the YAML file, or an ETCD_ variable"];

const YAML_FILE_NOTE: &str = "Exception: if a YAML file is used, all other flags and ETCD_ \
    variables are ignored, as in etcd. METASTORE_ variables, ETCD_ROOT_PASSWORD and \
    ETCD_ROOT_PASSWORD_FILE still apply.";

const DEFAULTS_NOTE: &str = "Defaults: if any flag is given, etcd's defaults replace those shown \
    below: the data directory is NAME.etcd, the log is in JSON, and automatic compaction is off. \
    etcd's defaults also apply with a YAML file or ETCD_ variables, unless METASTORE_DATA_DIR is \
    set.";

/// A flag that sets a variable of the table.
pub(super) struct FlagHelp {
    /// Without dashes in front.
    pub name: &'static str,
    pub kind: Kind,
    /// The first sentence of the variable's description.
    pub summary: String,
}

/// The flags that have an effect, for the completions of shells.
pub(super) fn flags() -> impl Iterator<Item = FlagHelp> {
    TABLE.iter().filter_map(|row| {
        let sentence = row.sentence.split(". ").next().unwrap_or_default();
        let summary = sentence.trim_end_matches('.').replace('`', "");
        Some(FlagHelp { name: Flag::of_variable(row)?.name, kind: row.kind, summary })
    })
}

/// Returns what `--version` prints after the program's name. It includes the line `etcd Version:`,
/// which scripts written for etcd look for.
pub fn version() -> String {
    format!("{}\nCommit: {COMMIT}\netcd Version: {ETCD_VERSION}", env!("CARGO_PKG_VERSION"))
}

/// The settings of a process, as `--help` shows them.
pub fn help(process: Process) -> String {
    let rows = TABLE.iter().filter(|row| row.process.concerns(process));
    let rows: String = rows.map(help_entry).collect();
    format!("Settings (all optional):\n{}{rows}", introduction())
}

/// The paragraphs above the list of settings.
fn introduction() -> String {
    let mut precedence = wrapped(PRECEDENCE_HEADING, "  ");
    for (index, source) in PRECEDENCE.iter().enumerate() {
        precedence += &wrapped(&format!("{}. {source}", index + 1), "    ");
    }
    precedence += &wrapped(YAML_FILE_NOTE, "  ");
    [wrapped(ALTERNATIVE_NAMES, "  "), precedence, wrapped(DEFAULTS_NOTE, "  ")].join("\n")
}

fn help_entry(row: &Variable) -> String {
    let flag = Flag::of_variable(row).map(|flag| format!("--{}, ", flag.name)).unwrap_or_default();
    let names = wrapped(&format!("{flag}{}={}", row.name, row.default), "  ");
    let sentence = format!("{} ({})", row.sentence.replace('`', ""), row.kind.words());
    format!("\n{names}{}", wrapped(&sentence, "      "))
}

/// The text as indented lines of at most [`HELP_WIDTH`] columns.
fn wrapped(text: &str, indent: &str) -> String {
    let options = wrapping(HELP_WIDTH).initial_indent(indent).subsequent_indent(indent);
    textwrap::fill(text, options) + "\n"
}

/// The options for wrapping a text to `width` columns. Lines end only at spaces, so that a flag, a
/// path or a URL can be copied. A word that is wider than `width` gets a line of its own.
pub fn wrapping<'i>(width: usize) -> Options<'i> {
    Options::new(width)
        .word_separator(WordSeparator::AsciiSpace)
        .word_splitter(WordSplitter::NoHyphenation)
        .break_words(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_shows_what_concerns_the_process() {
        let core = help(Process::Core);
        assert!(core.contains("\n  --name, METASTORE_NAME=default\n"));
        assert!(core.contains("\n  METASTORE_BALLAST_BYTES=128MiB\n"));
        assert!(!core.contains("METASTORE_PROBE_FAILURES"));
        assert!(help(Process::Sidecar).contains("METASTORE_KEEP_REVISIONS=100000\n"));
    }

    #[test]
    fn a_flag_is_not_broken_at_its_hyphens() {
        let start = "x".repeat(HELP_WIDTH - 12);
        let text = wrapped(&format!("{start} --data-dir=a"), "  ");
        assert_eq!(text, format!("  {start}\n  --data-dir=a\n"));
    }

    #[test]
    fn help_is_plain_text_that_fits_a_terminal() {
        let text = help(Process::Both);
        assert!(!text.contains('`') && !text.contains("]("), "{text}");
        assert_eq!(text.lines().find(|line| line.chars().count() > HELP_WIDTH), None);
    }
}
