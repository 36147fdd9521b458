//! Shows the progress of a long command on standard error: a bar on a terminal, and otherwise a
//! plain line for each stage and every five seconds.

use std::io::{IsTerminal, Write, stderr};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use metastore_core::restore::{Progress, Stage};
use metastore_messages::words::bytes;
use metastore_settings::escape_unprintable;
use parking_lot::Mutex;

const LINE_INTERVAL: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(200);
const BAR: &str = "{prefix:11} [{wide_bar}] {msg}, {eta} left";
const WITHOUT_TOTAL: &str = "{prefix:11} {msg}, {elapsed}";

struct Display {
    bar: Option<ProgressBar>,
    last: Option<LastReport>,
}

struct LastReport {
    progress: Progress,
    /// When the current [`LINE_INTERVAL`] began. At most one line is printed in an interval.
    interval_start: Instant,
}

impl LastReport {
    /// The start of the current interval, or `None` if that interval has ended.
    fn running_interval(&self) -> Option<Instant> {
        Some(self.interval_start).filter(|start| start.elapsed() < LINE_INTERVAL)
    }
}

/// Runs `command`, and passes it the function with which it reports its progress. A background
/// thread repeats the last report, so that a stage that reports nothing for a while still appears
/// active.
pub(crate) fn with_progress<T>(command: impl FnOnce(&dyn Fn(Progress)) -> T) -> T {
    let bar = stderr().is_terminal().then(ProgressBar::no_length);
    let bar = bar.filter(|it| !it.is_hidden()).map(|it| it.with_finish(ProgressFinish::AndClear));
    let display = &Mutex::new(Display { bar, last: None });
    thread::scope(|scope| {
        // Nothing is sent on this channel. Dropping `_running` when the command returns ends the
        // thread.
        let (_running, ended) = mpsc::sync_channel::<()>(0);
        // If the thread cannot be started, reports are still shown, but are not repeated.
        drop(thread::Builder::new().name("progress".into()).spawn_scoped(scope, move || {
            while ended.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                display.lock().repeat();
            }
        }));
        command(&|progress| display.lock().show(progress))
    })
}

impl Display {
    fn repeat(&mut self) {
        if let Some(last) = &self.last {
            self.show(last.progress.clone());
        }
    }

    fn show(&mut self, progress: Progress) {
        let stage = &progress.stage;
        let last_of_stage = self.last.take().filter(|it| it.progress.stage.name() == stage.name());
        let is_new_stage = last_of_stage.is_none();
        let running_interval = last_of_stage.and_then(|last| last.running_interval());
        let is_line_due = running_interval.is_none();

        let line = describe(&progress);
        // A closed stream does not stop the command.
        let print = || drop(writeln!(stderr(), "{}: {line}", stage.name()));
        // The reason for a wait is printed as a line, even if there is a bar.
        let is_waiting = matches!(stage, Stage::Waiting(_));
        match &self.bar {
            Some(bar) if !is_waiting => update_bar(bar, &progress, line.clone(), is_new_stage),
            Some(bar) if is_line_due => bar.suspend(print),
            None if is_line_due => print(),
            Some(_) | None => {}
        }
        let interval_start = running_interval.unwrap_or_else(Instant::now);
        self.last = Some(LastReport { progress, interval_start });
    }
}

/// The text that follows the name of the stage. A `total` of 0 means that the total is not known.
fn describe(progress: &Progress) -> String {
    let Progress { ref stage, done, total } = *progress;
    match (stage, total) {
        (Stage::Waiting(why), _) => escape_unprintable(why),
        (Stage::Listing, _) => "the backups and the log".to_owned(),
        (Stage::Confirming(wait), _) => {
            format!("waiting {} s to see whether keys are deleted again", wait.as_secs())
        }
        (_, 0) => bytes(done),
        _ => format!("{} of {}", bytes(done), bytes(total)),
    }
}

/// Shows `progress` in the bar. The bar starts again if the stage or its total has changed.
fn update_bar(bar: &ProgressBar, progress: &Progress, message: String, is_new_stage: bool) {
    let Progress { ref stage, done, total } = *progress;
    if bar.length() != Some(total) || is_new_stage {
        let template = if total == 0 { WITHOUT_TOTAL } else { BAR };
        let style = ProgressStyle::with_template(template);
        let style = style.unwrap_or_else(|_template| ProgressStyle::default_bar());
        bar.set_style(style.progress_chars("=> "));
        bar.set_length(total);
        bar.set_prefix(stage.name());
        bar.reset();
    }
    bar.set_message(message);
    bar.set_position(done);
    bar.tick();
}
