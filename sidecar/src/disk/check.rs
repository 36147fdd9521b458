//! Turns the state of the disk into a health check.

use metastore_settings::DiskSettings;
use tokio::time::Instant;

use super::levels::Level;
use super::space::Space;
use super::state::{DiskState, Resource};
use crate::health::verdict::{Check, Part, Probe, Reading, Status};

/// The check `disk`.
///
/// It fails `/health` only. A restart frees no space, so liveness ignores the check. Readiness
/// ignores it too, because clients can delete keys only through a member that is ready.
pub fn check(state: &DiskState, settings: &DiskSettings, now: Instant) -> Check {
    let status = match (state.level, state.space) {
        (Level::Low, _) => Status::Failed(match state.free_in_words() {
            None => "DISK LOW".to_owned(),
            Some(free) => format!("DISK LOW: {free}"),
        }),
        (Level::Ok | Level::Warn, Some(_)) => Status::Ok,
        (Level::Ok | Level::Warn, None) => Status::Unknown,
    };
    Check::new("disk", Part::Disk, &[Probe::Health], status)
        .with_reading(reading(state, settings))
        .with_age(state.measured_at.map(|at| now.duration_since(at)))
}

/// The free amount of the scarcer resource (bytes or inodes), with its warning threshold.
fn reading(state: &DiskState, settings: &DiskSettings) -> Option<Reading> {
    Some(match state.scarcer()? {
        Resource::Bytes(Space { total, free }) => {
            Reading::count(free, settings.warn_free.bytes_of(total), "bytes")
        }
        Resource::Inodes(Space { total, free }) => {
            Reading::count(free, settings.warn_free.of(total)?, "inodes")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::space::Space;
    use crate::tunable::Tunable;

    fn state(level: Level, bytes: Option<u64>, inodes: Option<u64>) -> DiskState {
        let space = |free: u64| Space { total: 1000, free };
        let inodes = inodes.map(space);
        let space = bytes.map(space);
        DiskState { level, space, inodes, ..DiskState::default() }
    }

    #[test]
    fn each_level_has_a_check_and_a_warning() {
        for (level, bytes, inodes, failure, warned) in [
            (Level::Ok, Some(900), Some(900), None, None),
            (
                Level::Warn,
                Some(150),
                None,
                None,
                Some("disk space is low: 150 B of 1000 B are free"),
            ),
            (Level::Low, Some(50), None, Some("DISK LOW: 50 B of 1000 B are free"), None),
            (Level::Low, Some(500), Some(9), Some("DISK LOW: 9 of 1,000 inodes are free"), None),
            (Level::Low, None, None, Some("DISK LOW"), None),
        ] {
            let state = state(level, bytes, inodes);
            let check = check(&state, &Tunable::default().disk, Instant::now());
            assert_eq!(check.failure(), failure, "{state:?}");
            assert_eq!(check.probes, [Probe::Health]);
            assert_eq!(state.warning().as_deref(), warned);
        }
        let unknown = check(&DiskState::default(), &Tunable::default().disk, Instant::now());
        assert_eq!(unknown.status, Status::Unknown);
    }

    #[test]
    fn the_reading_is_that_of_the_scarcer() {
        let reading = |bytes, inodes| {
            let state = state(Level::Ok, bytes, inodes);
            check(&state, &Tunable::default().disk, Instant::now()).reading.unwrap()
        };
        assert_eq!(reading(Some(200), Some(900)).unit, "bytes");
        assert_eq!(reading(Some(900), Some(200)).unit, "inodes");
        assert_eq!(reading(Some(200), Some(200)).unit, "bytes");
        assert_eq!(reading(None, Some(200)).value, 200.0);
    }
}
