//! Measures how fast the disk makes a small write durable. Core does this at each start, before it
//! opens the store, and warns of a disk that is too slow for the raft log.

use std::fs::{File, remove_file};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_messages::data_dir::Name;

use super::faults::io_fault;
use crate::clock;

/// The size of one write, which is about the size of a small batch of requests.
const BYTES: usize = 4096;
/// The number of writes. It is odd, so that there is a median.
const WRITES: usize = 9;
/// After this time no further write begins, so that a very slow disk does not delay the start.
const LIMIT: Duration = Duration::from_secs(1);

/// Returns the median duration of a synced write. On a full disk it returns `None`, because core
/// must be able to start there. Any other write error is a fault.
pub fn probe(directory: &Path) -> Result<Option<Duration>, Fault> {
    let path = directory.join(Name::Probe);
    let times = synced_writes(&path);
    // If the file cannot be removed, the next probe writes over it.
    drop(remove_file(&path));
    match times {
        Ok(times) => Ok(median(times)),
        Err(error) if is_full(&error) => Ok(None),
        Err(error) => Err(io_fault(&path, "write", &error)),
    }
}

/// Appends to a file and syncs each write, as the raft log does.
fn synced_writes(path: &Path) -> io::Result<Vec<Duration>> {
    let mut file = File::create(path)?;
    let mut times = Vec::with_capacity(WRITES);
    let mut spent = Duration::ZERO;
    while times.len() < WRITES && spent < LIMIT {
        let begun = clock::monotonic_us();
        file.write_all(&[0x5a; BYTES])?;
        file.sync_data()?;
        // The result is at least 1 microsecond, because 0 is reserved for "not measured".
        let took = (clock::monotonic_us() - begun).max(1).cast_unsigned();
        times.push(Duration::from_micros(took));
        spent += Duration::from_micros(took);
    }
    Ok(times)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn median(mut times: Vec<Duration>) -> Option<Duration> {
    times.sort();
    times.get(times.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use metastore_domain::FaultKind;

    use super::*;

    #[test]
    fn a_probe_takes_time_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        assert!(probe(dir.path()).unwrap().unwrap() > Duration::ZERO);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_directory_that_cannot_be_written_is_a_fault() {
        let dir = tempfile::tempdir().unwrap();
        // A directory in place of the probe file makes the write fail for every user, even root.
        std::fs::create_dir(dir.path().join("PROBE")).unwrap();
        let fault = probe(dir.path()).unwrap_err();
        assert_eq!(fault.kind, FaultKind::Disk);
        assert!(fault.detail.contains("PROBE: cannot write"), "{fault}");
    }

    #[test]
    fn a_full_disk_is_none() {
        for (code, expected) in [(28, true), (122, true), (5, false), (30, false)] {
            assert_eq!(is_full(&io::Error::from_raw_os_error(code)), expected, "{code}");
        }
    }

    #[test]
    fn one_slow_write_does_not_change_the_median() {
        let ms = |ms| Duration::from_millis(ms);
        assert_eq!(median(vec![ms(900), ms(1), ms(2)]), Some(ms(2)));
        assert_eq!(median(vec![ms(3), ms(1)]), Some(ms(3)));
        assert_eq!(median(Vec::new()), None);
    }
}
