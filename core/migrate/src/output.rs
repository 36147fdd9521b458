//! Prints messages for the operator. Write errors are ignored, because the exit code reports the
//! result.

use std::io::{Write, stderr, stdout};

use metastore_messages::words::shell_quoted;
use metastore_settings::escape_unprintable;

use crate::rules::{Advice, Direction, EXPORT_FILE, Hosts, Record, Refusal, Route, Step, Task};

/// Makes each line safe for a terminal. The text may contain names and errors from other hosts.
fn printable(text: &str) -> String {
    text.lines().map(escape_unprintable).collect::<Vec<_>>().join("\n")
}

pub(crate) fn say(text: &str) {
    drop(writeln!(stdout(), "{}", printable(text)));
}

pub(crate) fn complain(refusal: &Refusal, record: Option<&Record>) {
    drop(writeln!(stderr(), "metastore-migrate: {}", printable(&explained(refusal, record))));
}

/// The reason for a refusal, followed by one line for each thing that the operator does next.
pub(crate) fn explained(refusal: &Refusal, record: Option<&Record>) -> String {
    let next = refusal.next.iter().map(|advice| format!("\n{}", advice_line(advice, record)));
    format!("{}{}", refusal.reason, next.collect::<String>())
}

pub(crate) fn advice_line(Advice { hosts, task }: &Advice, record: Option<&Record>) -> String {
    let hosts = match hosts {
        Hosts::This => "this host".to_owned(),
        Hosts::All => "every host".to_owned(),
        Hosts::Named(names) => names.join(", "),
    };
    match task {
        Task::Run(step) => {
            let options = record.map(|record| options(*step, record)).unwrap_or_default();
            format!("Next, on {hosts}: metastore-migrate {}{options}", step.command())
        }
        Task::CopyExport(from) => format!("Next, on {hosts}: copy {EXPORT_FILE} from {from}"),
    }
}

/// The options to append to a suggested `move-in prepare`, so that it repeats the recorded choice.
fn options(step: Step, record: &Record) -> String {
    match (step, record.route, &record.details.image) {
        (Step::Prepare(Direction::In), Route::EtcdUnit, _) => " --in-place".to_owned(),
        (Step::Prepare(Direction::In), Route::Kubeadm, Some(image)) => {
            format!(" --kubeadm {}", shell_quoted(image))
        }
        _ => String::new(),
    }
}
