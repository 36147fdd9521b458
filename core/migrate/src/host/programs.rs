//! Runs other programs, and waits for conditions.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::failure::{OnPath, Result, fail};
use crate::output::say;
use crate::rules::Refusal;

/// The error of [`wait_until`] names this time.
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const REPORT_INTERVAL: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Finds an executable, which is given by its absolute path or by its name in `PATH`.
pub(crate) fn find(name: &str) -> Result<PathBuf> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let is_executable = |path: &PathBuf| {
        path.metadata().is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    let mut paths = std::env::split_paths(&directories).map(|directory| directory.join(name));
    paths.find(is_executable).ok_or_else(|| Refusal::new(format!("{name} is missing; install it")))
}

pub(crate) fn command(name: &str, arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(find(name)?);
    command.args(arguments).stdin(Stdio::null());
    Ok(command)
}

/// Runs a command that must succeed. Its output goes directly to the operator's terminal.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let status = command.status().on("run", command.get_program())?;
    if !status.success() {
        fail!("{} has failed ({status})", command.get_program().display());
    }
    Ok(())
}

/// The standard output of a command that must succeed.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let ended = command.output().on("run", command.get_program())?;
    stdout_if_successful(command, &ended)
}

/// Finds the program `name`, runs it with `arguments`, and returns its [`output`].
pub(crate) fn output_of(name: &str, arguments: &[&str]) -> Result<String> {
    output(&mut command(name, arguments)?)
}

/// Like [`output`], but first writes `input` to the command's standard input. To avoid a deadlock,
/// the input must fit into a pipe's buffer, or the command must read it before it prints much.
pub(crate) fn output_with_input(command: &mut Command, input: &str) -> Result<String> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().on("run", command.get_program())?;
    if let Some(mut pipe) = child.stdin.take() {
        // A write error is ignored. If the command has exited early, its own error is more useful.
        drop(pipe.write_all(input.as_bytes()));
    }
    let ended = child.wait_with_output().on("run", command.get_program())?;
    stdout_if_successful(command, &ended)
}

fn stdout_if_successful(command: &Command, ended: &Output) -> Result<String> {
    if !ended.status.success() {
        let errors = String::from_utf8_lossy(&ended.stderr);
        let program = command.get_program().display();
        fail!("{program} has failed ({}): {}", ended.status, errors.trim());
    }
    Ok(String::from_utf8_lossy(&ended.stdout).into_owned())
}

pub(crate) enum Progress {
    Done,
    /// Why the wait continues.
    Waiting(String),
}

impl Progress {
    /// Treats a failed attempt as a reason to keep waiting.
    pub(crate) fn of<T>(attempt: Result<T>) -> Self {
        match attempt {
            Ok(_) => Self::Done,
            Err(refusal) => Self::Waiting(refusal.reason),
        }
    }
}

/// Polls `check` until it returns `Done`, and regularly prints why the wait continues. Fails if
/// `check` fails, or after `WAIT_TIMEOUT`.
pub(crate) fn wait_until(mut check: impl FnMut() -> Result<Progress>) -> Result<()> {
    let began = Instant::now();
    let mut reported = began;
    while let Progress::Waiting(why) = check()? {
        if reported.elapsed() > REPORT_INTERVAL {
            say(&format!("Still waiting: {why}"));
            reported = Instant::now();
        }
        if began.elapsed() > WAIT_TIMEOUT {
            fail!("timeout after 5 minutes: {why}. To wait longer, repeat the command");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
