//! Signals: SIGTERM and SIGINT stop core, and SIGHUP makes it read its settings again.

use std::time::Duration;

use metastore_domain::Fault;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::timeout;

use super::threads;

const STOP_SIGNALS: [libc::c_int; 2] = [libc::SIGTERM, libc::SIGINT];
/// Time for the runtime to deliver a signal that its handler has received.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(10);

/// Starts a thread that waits for SIGTERM or SIGINT, and then calls `then` with the signal's
/// number. This is for commands whose main thread blocks.
pub fn on_stop_signal(then: impl FnOnce(libc::c_int) + Send + 'static) -> Result<(), Fault> {
    let runtime = threads::runtime(1)?;
    let mut stop = runtime.block_on(async { Signals::new() })?;
    threads::spawn("signals".to_owned(), move || then(runtime.block_on(stop.recv()))).map(drop)
}

/// Receives SIGTERM and SIGINT.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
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
        // If core has restarted itself, `prepare_for_restart` left these signals blocked.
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

    /// Prepares the signals for the `exec` with which core restarts itself. Returns `true` if a
    /// stop signal has already arrived. The caller must then stop instead, because the new program
    /// would not know of that signal.
    pub(super) async fn prepare_for_restart(&mut self) -> bool {
        // The signals are blocked only for this thread, so another thread may still receive one.
        exit_on_stops();
        // A blocked signal stays pending across `exec` until the new program has installed its
        // handlers. Otherwise the signal would kill the process, or be lost if the process is PID 1
        // of a container.
        mask_stops(libc::SIG_BLOCK);
        timeout(DELIVERY_TIMEOUT, self.recv()).await.is_ok()
    }
}

/// Replaces the handlers of SIGTERM and SIGINT with one that exits the process at once.
#[expect(unsafe_code, reason = "there is no safe call that replaces the handler of a signal")]
fn exit_on_stops() {
    extern "C" fn exit(_signal: libc::c_int) {
        // SAFETY: a signal handler may call _exit.
        unsafe { libc::_exit(0) }
    }
    for stop in STOP_SIGNALS {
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
        for stop in STOP_SIGNALS {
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
