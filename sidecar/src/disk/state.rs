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
    /// When core's alarm of the disk was last seen to be raised or cleared. `level` says which.
    pub alarm_changed_at: Option<Instant>,
}

impl DiskState {
    /// The scarcer of bytes and inodes, with its unit.
    pub fn scarcer(&self) -> Option<(Space, &'static str)> {
        let spaces = [(self.space, "bytes"), (self.inodes, "inodes")];
        let known = spaces.into_iter().filter_map(|(space, unit)| Some((space?, unit)));
        known.min_by_key(|(space, _)| std::cmp::Reverse(space.used_percent()))
    }

    /// Set while less than `METASTORE_DISK_WARN_FREE` is free and core has not raised NOSPACE.
    pub fn warning(&self) -> Option<String> {
        let free = self.free_in_words().filter(|_| self.level == Level::Warn)?;
        Some(format!("disk space is low: {free}"))
    }

    /// Such as `150 MiB of 1.00 GiB are free`.
    pub fn free_in_words(&self) -> Option<String> {
        let (Space { total, free }, unit) = self.scarcer()?;
        Some(match unit {
            "inodes" => format!("{} of {} inodes are free", count(free), count(total)),
            _ => format!("{} of {} are free", bytes(free), bytes(total)),
        })
    }
}
