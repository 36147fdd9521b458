//! What the sidecar knows of the disk.

use std::time::Duration;

use metastore_messages::words::{bytes, count};
use tokio::time::Instant;

use super::levels::Level;
use super::space::Space;

/// Published after each measurement.
#[derive(Clone, Debug, Default)]
pub struct DiskState {
    /// The member's share in bytes; `None` when the last measurement failed.
    pub space: Option<Space>,
    /// `None` where the file system does not count inodes.
    pub inodes: Option<Space>,
    /// The time of the last successful measurement. It grows old while the file system hangs.
    pub measured_at: Option<Instant>,
    /// The level at that time.
    pub level: Level,
    /// When the disk is full at the present pace; `None` if it does not fill.
    pub full_in: Option<Duration>,
    /// When the sidecar last saw core raise or clear the alarm NOSPACE for its disk. The alarm is
    /// raised if `level` is `Low`.
    pub alarm_changed_at: Option<Instant>,
}

/// What can run out on a disk.
#[derive(Clone, Copy, Debug)]
pub enum Resource {
    Bytes(Space),
    Inodes(Space),
}

impl DiskState {
    /// Bytes or inodes, whichever has the higher percentage in use.
    pub fn scarcer(&self) -> Option<Resource> {
        match (self.space, self.inodes) {
            (Some(bytes), Some(inodes)) if inodes.used_percent() > bytes.used_percent() => {
                Some(Resource::Inodes(inodes))
            }
            (Some(bytes), _) => Some(Resource::Bytes(bytes)),
            (None, inodes) => inodes.map(Resource::Inodes),
        }
    }

    /// Set while less than `METASTORE_DISK_WARN_FREE` is free and core has not raised NOSPACE.
    pub fn warning(&self) -> Option<String> {
        if self.level != Level::Warn {
            return None;
        }
        let free = self.free_in_words()?;
        Some(format!("disk space is low: {free}"))
    }

    /// Such as `150 MiB of 1.00 GiB are free`.
    pub fn free_in_words(&self) -> Option<String> {
        Some(match self.scarcer()? {
            Resource::Inodes(Space { total, free }) => {
                format!("{} of {} inodes are free", count(free), count(total))
            }
            Resource::Bytes(Space { total, free }) => {
                format!("{} of {} are free", bytes(free), bytes(total))
            }
        })
    }
}
