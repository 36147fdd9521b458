//! Builds the faults for I/O errors and damaged data. A fault is an error that stops the member.
//! Its message names the file, and ends with a remedy for the operator.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::Path;

use metastore_domain::{Fault, FaultKind, Remedy};

use super::volume::{free_bytes, inodes};

/// With fewer free inodes than this, a full disk is attributed to the inodes. A start of core
/// creates fewer files than this.
const INODES_FEW: u64 = 256;
/// With fewer free bytes than this, the message names both bytes and inodes as possible causes.
const BYTES_FEW: u64 = 64 << 20;

/// Builds the fault for data that is damaged or missing. `what` names the file or the row, and says
/// what is wrong with it.
pub(crate) fn damaged(what: impl Display) -> Fault {
    Fault::corrupt(what.to_string()).with_remedy(Remedy::Restore)
}

/// Builds the fault for data that a newer version of this program has written.
pub(crate) fn newer(what: impl Display) -> Fault {
    Fault::corrupt(what.to_string()).with_remedy(Remedy::RunNewerVersion)
}

/// Builds the fault for a failed file operation. `verb` completes "cannot …", for example "write".
pub fn io_fault(path: &Path, verb: &str, error: &io::Error) -> Fault {
    let path = path.display();
    let kind = error.kind();
    if kind == ErrorKind::PermissionDenied {
        return disk_fault(format!("{path}: not allowed to {verb}"), kind);
    }
    disk_fault(format!("{path}: cannot {verb}: {error}"), kind)
}

/// Builds the fault for a data directory that cannot be created. A wrong path is reported as a
/// mistake in the settings, not as damaged data.
pub(crate) fn directory_fault(path: &Path, error: &io::Error) -> Fault {
    let what = match error.kind() {
        ErrorKind::AlreadyExists | ErrorKind::NotADirectory => "not a directory",
        ErrorKind::NotFound => "no directory can be created there",
        _ => return io_fault(path, "create", error),
    };
    disk_fault(format!("{}: {what}", path.display()), ErrorKind::NotADirectory)
}

/// Builds the fault for an error of the operating system, with the remedy for its `kind`. `what`
/// names the file and contains the text of the error.
pub(crate) fn disk_fault(what: String, kind: ErrorKind) -> Fault {
    let (fault_kind, remedy) = match kind {
        ErrorKind::NotFound | ErrorKind::InvalidData => return damaged(what),
        ErrorKind::PermissionDenied => (
            FaultKind::Unusable,
            "METASTORE_DATA_DIR must belong to the user of core (in a pod: fsGroup)".into(),
        ),
        ErrorKind::ReadOnlyFilesystem => {
            (FaultKind::Unusable, "METASTORE_DATA_DIR must not be mounted read-only".into())
        }
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
            (FaultKind::Unusable, "METASTORE_DATA_DIR must be a directory".into())
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => (FaultKind::Full, Remedy::FreeSpace),
        _ => (FaultKind::Disk, "check the disk, and the log of the kernel".into()),
    };
    Fault::new(fault_kind, what).with_remedy(remedy)
}

/// If `fault` reports a full disk and the volume with `path` has few free inodes, replaces the
/// usual remedy with one that names the inodes. The kernel reports the same error for a lack of
/// bytes and a lack of inodes.
pub fn with_scarce_resource(mut fault: Fault, path: &Path) -> Fault {
    if !fault.is_disk_full() {
        return fault;
    }
    let existing = path.ancestors().find(|ancestor| ancestor.exists());
    let Some(path) = existing else { return fault };
    let Some((all, free)) = inodes(path).filter(|(_, free)| *free < INODES_FEW) else {
        return fault;
    };
    let bytes = free_bytes(path);
    let lacks = if bytes < BYTES_FEW { "bytes and inodes" } else { "inodes" };
    fault.remedies.retain(|remedy| *remedy != Remedy::FreeSpace);
    fault.with_remedy(Remedy::Other(format!(
        "the volume has too few free {lacks}: {free} of {all} inodes and {} MiB are free; \
         delete files that are not core's, or use a volume with more {lacks}",
        bytes >> 20
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_what_to_do_and_its_label_fits_the_cause() {
        for (code, label, expected) in [
            (13, "/data/LOCK: not allowed to write; ", "fsGroup"),
            (30, "/data/LOCK: cannot write: Read-only", "mounted read-only"),
            (28, "full disk: /data/LOCK: cannot write: No space left", "\"Full disk\""),
            (5, "disk fault: /data/LOCK: cannot write: ", "log of the kernel"),
            (2, "unusable data: /data/LOCK: cannot write: ", "\"Damaged data\""),
        ] {
            let error = io::Error::from_raw_os_error(code);
            let fault = io_fault(Path::new("/data/LOCK"), "write", &error);
            let text = fault.to_string();
            assert!(text.starts_with(label) && text.contains(expected), "{text}");
            assert_eq!(fault.is_disk_full(), code == 28);
        }
    }

    #[test]
    fn a_wrong_path_is_no_damage() {
        for path in ["/proc/new", "/proc/version", "/proc/version/new"].map(Path::new) {
            let fault = directory_fault(path, &std::fs::create_dir(path).unwrap_err());
            assert_eq!(fault.kind, FaultKind::Unusable, "{fault}");
        }
    }
}
