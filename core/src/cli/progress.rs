//! Shows the progress of a long command on standard error: a bar on a terminal, and otherwise a
//! plain line for each stage and every five seconds.

use std::cell::Cell;
use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};
use metastore_core::restore::{Progress, Stage};

const LINE_INTERVAL: Duration = Duration::from_secs(5);
const BAR: &str = "{msg:11} [{wide_bar}] {bytes}/{total_bytes}, {eta} left";
const WITHOUT_TOTAL: &str = "{msg:11} {bytes}, {bytes_per_sec}";

/// Dropping it clears the bar.
pub(crate) struct Display {
    bar: Option<ProgressBar>,
    /// The stage that was last shown, and when.
    shown: Cell<Option<(Stage, Instant)>>,
}

impl Display {
    pub(crate) fn new() -> Self {
        let bar = stderr().is_terminal().then(ProgressBar::no_length);
        let bar =
            bar.filter(|it| !it.is_hidden()).map(|it| it.with_finish(ProgressFinish::AndClear));
        Self { bar, shown: Cell::new(None) }
    }

    pub(crate) fn show(&self, Progress { stage, done, total }: Progress) {
        let since = self.shown.get().filter(|(shown, _)| *shown == stage).map(|(_, at)| at);
        if let Some(bar) = &self.bar {
            if bar.length() != Some(total) || since.is_none() {
                let style =
                    ProgressStyle::with_template(if total == 0 { WITHOUT_TOTAL } else { BAR });
                let style = style.unwrap_or_else(|_template| ProgressStyle::default_bar());
                bar.set_style(style.progress_chars("=> "));
                bar.set_length(total);
                bar.set_message(stage.name());
                bar.reset();
            }
            bar.set_position(done);
        } else if since.is_none_or(|at| at.elapsed() >= LINE_INTERVAL) {
            let of = if total == 0 { String::new() } else { format!(" of {}", HumanBytes(total)) };
            // A closed stream does not stop the command.
            drop(writeln!(stderr(), "{}: {}{of}", stage.name(), HumanBytes(done)));
        } else {
            return;
        }
        self.shown.set(Some((stage, Instant::now())));
    }
}
