//! Divides writes into two lanes by size. Each lane has its own wait lists for the proposal queue,
//! so that small writes do not wait behind many large ones (`permits.rs`).

/// A write of at most this size is small, such as a Lease object or an event of Kubernetes.
const SMALL_BYTES_MAX: usize = 4 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Small,
    Large,
}

impl Lane {
    pub const ALL: [Self; 2] = [Self::Small, Self::Large];

    /// The lane of a command with this number of bytes.
    pub fn of(bytes: usize) -> Self {
        if bytes <= SMALL_BYTES_MAX { Self::Small } else { Self::Large }
    }
}

/// A value for each lane.
#[derive(Debug, Default)]
pub(super) struct ByLane<T> {
    small: T,
    large: T,
}

impl<T> ByLane<T> {
    pub(super) fn of(&self, lane: Lane) -> &T {
        match lane {
            Lane::Small => &self.small,
            Lane::Large => &self.large,
        }
    }

    pub(super) fn of_mut(&mut self, lane: Lane) -> &mut T {
        match lane {
            Lane::Small => &mut self.small,
            Lane::Large => &mut self.large,
        }
    }
}
