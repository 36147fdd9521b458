//! Starts a thread, and reports its failure to start, or its panic, as an error of backups.

use std::thread::{self, JoinHandle};

use metastore_backups::{Error, ErrorKind, Result};

pub(super) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>> {
    let failed = |error| Error::new(ErrorKind::Local, format!("cannot start a thread: {error}"));
    thread::Builder::new().name(name.into()).spawn(run).map_err(failed)
}

pub(super) fn panic_error() -> Error {
    let message = "a thread of backups has failed, and starts again; see the sidecar's log, and \
        report this bug";
    Error::new(ErrorKind::Local, message)
}
