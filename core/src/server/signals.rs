//! Signals: SIGTERM and SIGINT stop core, and SIGHUP makes it read its settings again.

use std::time::Duration;

use metastore_domain::Fault;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use super::threads;

const STOPS: [libc::c_int; 2] = [libc::SIGTERM, libc::SIGINT];
/// Time for the runtime to deliver a signal that its handler has received.
const DELIVERY: Duration = Duration::from_millis(10);

pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

/// For a command that blocks: calls `then` on another thread, with the number of the signal.
pub fn on_stop_signal(then: impl FnOnce(libc::c_int) + Send + 'static) -> Result<(), Fault> {
    let runtime = threads::runtime(1)?;
    let mut stop = runtime.block_on(async { Signals::new() })?;
    threads::spawn("signals".to_owned(), move || then(runtime.block_on(stop.recv()))).map(drop)
}

impl Signals {
    pub(super) fn new() -> Result<Self, Fault> {
        let listen = |kind| {
            signal(kind).map_err(|error| Fault::system(format!("cannot wait for signals: {error}")))
        };
        let signals = Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        };
        // The process before a restart may have blocked them.
        mask_stops(libc::SIG_UNBLOCK);
        Ok(signals)
    }

    /// Waits for SIGTERM or SIGINT, and returns its number.
    pub(super) async fn recv(&mut self) -> libc::c_int {
        tokio::select! {
            _ = self.terminate.recv() => libc::SIGTERM,
            _ = self.interrupt.recv() => libc::SIGINT,
        }
    }

    /// The last step before the process replaces itself. Returns whether a stop was requested
    /// meanwhile, which the new process would not know. A later signal ends the process at once.
    pub(super) async fn came_before_restart(&mut self) -> bool {
        exit_on_stops();
        // A blocked signal waits until the new process has its handlers. Otherwise it would kill
        // that process, or be lost if that is the first one of a container.
        mask_stops(libc::SIG_BLOCK);
        timeout(DELIVERY, self.recv()).await.is_ok()
    }
}

#[expect(unsafe_code, reason = "there is no safe call that replaces the handler of a signal")]
fn exit_on_stops() {
    extern "C" fn exit(_signal: libc::c_int) {
        // SAFETY: a signal handler may call _exit.
        unsafe { libc::_exit(0) }
    }
    for stop in STOPS {
        // SAFETY: the handler has the type that signal(2) expects, and touches no memory.
        unsafe { libc::signal(stop, exit as *const () as libc::sighandler_t) };
    }
}

/// Blocks or unblocks SIGTERM and SIGINT for this thread, and for the program that it executes.
#[expect(unsafe_code, reason = "there is no safe call that changes the signal mask")]
fn mask_stops(how: libc::c_int) {
    let mut set = std::mem::MaybeUninit::uninit();
    // SAFETY: sigemptyset initialises the set before the other calls read it.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for stop in STOPS {
            libc::sigaddset(set.as_mut_ptr(), stop);
        }
        libc::pthread_sigmask(how, set.as_ptr(), std::ptr::null_mut());
    }
}

/// Receives SIGHUP. Without a handler that signal would end the process.
#[derive(Debug)]
pub(super) struct Hangups(Signal);

impl Hangups {
    pub(super) fn new() -> Result<Self, Fault> {
        let hangups = signal(SignalKind::hangup());
        hangups
            .map(Self)
            .map_err(|error| Fault::system(format!("cannot wait for signals: {error}")))
    }

    /// Waits for the next SIGHUP. Returns `false` if none can come any more.
    pub(super) async fn next(&mut self) -> bool {
        self.0.recv().await.is_some()
    }
}
