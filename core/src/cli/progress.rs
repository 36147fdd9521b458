//! Shows the progress of a long command on standard error: a bar on a terminal, and otherwise a
//! plain line for each stage and every five seconds.

use std::io::{IsTerminal, Write, stderr};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use metastore_core::restore::{Progress, Stage};
use metastore_messages::words::bytes;
use metastore_settings::harmless;
use parking_lot::Mutex;

const LINE_INTERVAL: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(200);
const BAR: &str = "{prefix:11} [{wide_bar}] {msg}, {eta} left";
const WITHOUT_TOTAL: &str = "{prefix:11} {msg}, {elapsed}";

struct Display {
    bar: Option<ProgressBar>,
    /// The last report, and when a line was last printed.
    last: Option<(Progress, Instant)>,
}

/// Runs `command`, and passes it the function with which it reports its progress. A background
/// thread repeats the last report, so that a stage that reports nothing for a while still appears
/// active.
pub(crate) fn with_progress<T>(command: impl FnOnce(&dyn Fn(Progress)) -> T) -> T {
    let bar = stderr().is_terminal().then(ProgressBar::no_length);
    let bar = bar.filter(|it| !it.is_hidden()).map(|it| it.with_finish(ProgressFinish::AndClear));
    let display = &Mutex::new(Display { bar, last: None });
    thread::scope(|scope| {
        // Dropping `_running` when the command returns ends the thread.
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
        if let Some((progress, _)) = self.last.clone() {
            self.show(progress);
        }
    }

    fn show(&mut self, progress: Progress) {
        let Progress { ref stage, done, total } = progress;
        // When a line was last printed for this stage. It is `None` if a new stage begins.
        let printed_at = match self.last.take() {
            Some((last, at)) if last.stage.name() == stage.name() => Some(at),
            Some(_) | None => None,
        };
        let recently_printed_at = printed_at.filter(|at| at.elapsed() < LINE_INTERVAL);

        let line = match (stage, total) {
            (Stage::Waiting(why), _) => harmless(why),
            (Stage::Listing, _) => "the backups and the log".to_owned(),
            (Stage::Confirming(wait), _) => {
                format!("waiting {} s to see whether keys are deleted again", wait.as_secs())
            }
            (_, 0) => bytes(done),
            _ => format!("{} of {}", bytes(done), bytes(total)),
        };
        // A closed stream does not stop the command.
        let print = || drop(writeln!(stderr(), "{}: {line}", stage.name()));
        match &self.bar {
            Some(bar) if !matches!(stage, Stage::Waiting(_)) => {
                if bar.length() != Some(total) || printed_at.is_none() {
                    let template = if total == 0 { WITHOUT_TOTAL } else { BAR };
                    let style = ProgressStyle::with_template(template);
                    let style = style.unwrap_or_else(|_template| ProgressStyle::default_bar());
                    bar.set_style(style.progress_chars("=> "));
                    bar.set_length(total);
                    bar.set_prefix(stage.name());
                    bar.reset();
                }
                bar.set_message(line.clone());
                bar.set_position(done);
                bar.tick();
            }
            // Without a bar, and for the reason of a wait, a line is printed once per interval.
            _ if recently_printed_at.is_some() => {}
            Some(bar) => bar.suspend(print),
            None => print(),
        }
        self.last = Some((progress, recently_printed_at.unwrap_or_else(Instant::now)));
    }
}
