//! Classifies the free space of the disk as one of three levels.

use metastore_settings::Share;

use super::space::Volume;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    #[default]
    Ok,
    /// Less is free than `METASTORE_DISK_WARN_FREE`.
    Warn,
    /// Core refuses writes.
    Low,
}

impl Level {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Warn, Self::Low];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Low => "low",
        }
    }
}

/// The level that follows `before`. `share` is the part of the volume that the member may use.
///
/// The level is `Low` if `is_low`, which means that core has raised the alarm NOSPACE for its disk.
/// Otherwise it becomes `Warn` when the free bytes or inodes fall below `warn`. It returns to `Ok`
/// only at 10 % above that threshold, so that it does not flap.
pub fn next_level(before: Level, share: &Volume, warn: Share, is_low: bool) -> Level {
    let tenths = if before == Level::Ok { 10 } else { 11 };
    let is_scarce = |free: u64, mark: u64| free < mark / 10 * tenths;
    let has_few_bytes = is_scarce(share.bytes.free, warn.bytes_of(share.bytes.total));
    let has_few_inodes = share.inodes.is_some_and(|inodes| {
        warn.of(inodes.total).is_some_and(|mark| is_scarce(inodes.free, mark))
    });
    if is_low {
        Level::Low
    } else if has_few_bytes || has_few_inodes {
        Level::Warn
    } else {
        Level::Ok
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::space::Space;

    /// 20 %.
    const WARN: Share = Share::Part(2000);

    fn share(bytes: u64, inodes: u64) -> Volume {
        let space = |free| Space { total: 1000, free };
        Volume { bytes: space(bytes), inodes: Some(space(inodes)) }
    }

    #[test]
    fn the_scarcer_of_bytes_and_inodes_decides() {
        for (bytes, inodes, level) in [
            (200, 200, Level::Ok),
            (199, 900, Level::Warn),
            (900, 199, Level::Warn),
            (0, 0, Level::Warn),
        ] {
            assert_eq!(next_level(Level::Ok, &share(bytes, inodes), WARN, false), level);
        }
        let in_bytes = next_level(Level::Ok, &share(500, 1), Share::Bytes(500), false);
        assert_eq!(in_bytes, Level::Ok, "a mark in bytes does not apply to inodes");
    }

    #[test]
    fn the_level_does_not_flicker_at_its_mark() {
        let mut level = Level::Ok;
        for (free, expected) in [
            (199, Level::Warn),
            (205, Level::Warn),
            (219, Level::Warn),
            (220, Level::Ok),
            (200, Level::Ok),
        ] {
            level = next_level(level, &share(free, 900), WARN, false);
            assert_eq!(level, expected, "{free} are free");
        }
    }

    #[test]
    fn core_decides_when_it_is_low() {
        assert_eq!(next_level(Level::Ok, &share(900, 900), WARN, true), Level::Low);
        assert_eq!(next_level(Level::Low, &share(900, 900), WARN, false), Level::Ok);
    }
}
