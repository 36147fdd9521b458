//! Builds the commands that messages suggest to an operator.

use metastore_messages::words::shell_quoted;

/// A template for the command with which an operator restores a specific revision. Messages use it
/// to suggest what to run.
#[derive(Debug, Clone)]
pub enum Command {
    /// `metastore-core BEFORE SOURCE --to-revision R AFTER`
    Line { words_before: Vec<String>, words_after: Vec<String> },
    /// Values for the Helm chart.
    Chart,
}

impl Command {
    /// Returns the command line, or the chart values, that restore `revision` from `source`.
    pub fn for_revision(&self, source: &str, revision: i64) -> String {
        let Self::Line { words_before, words_after } = self else {
            return format!("restore.from={source},restore.to={revision}");
        };
        let target = [source, "--to-revision", &revision.to_string()].map(str::to_owned);
        command_line(words_before.iter().chain(&target).chain(words_after))
    }
}

/// `metastore-core` with these arguments, as a line for a shell.
pub fn command_line<'w>(arguments: impl Iterator<Item = &'w String>) -> String {
    let words: Vec<_> = arguments.map(|word| shell_quoted(word)).collect();
    format!("metastore-core {}", words.join(" "))
}
