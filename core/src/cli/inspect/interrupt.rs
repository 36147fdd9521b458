//! Removes the temporary copy when a signal ends the command. It may contain decrypted data, and
//! hard links that keep the tables of a full volume.

use std::path::PathBuf;
use std::{fs, io, process, thread};

use tokio::signal::unix::{SignalKind, signal};

/// The store may create a file while the directory is being removed.
const ATTEMPTS: usize = 100;

pub(super) fn remove_on_signal(directory: PathBuf) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut interrupt, mut terminate) = {
        let _context = runtime.enter();
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
    };
    let wait = async move {
        tokio::select! {
            _ = interrupt.recv() => libc::SIGINT,
            _ = terminate.recv() => libc::SIGTERM,
        }
    };
    let spawned = thread::Builder::new().name("signals".into()).spawn(move || {
        let number = runtime.block_on(wait);
        (0..ATTEMPTS).any(|_| fs::remove_dir_all(&directory).is_ok() || !directory.exists());
        process::exit(128 + number);
    });
    spawned.map(drop)
}
