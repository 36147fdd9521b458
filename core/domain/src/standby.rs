//! The role of a cluster that is a read-only copy of another one, its source. `follow/` has the
//! rules.

/// Replicated state. A cluster without it is a primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standby {
    pub source_cluster_id: u64,
    /// The revision to which a restore by `etcdutl` has raised the source. It is part of HashKV.
    pub source_bump: Option<i64>,
    /// Once set, only a new copy can follow the source.
    pub stopped: Option<Stop>,
    pub comparison: Option<Comparison>,
}

/// Why the source's next revision can never be applied. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The source has compacted it.
    Compacted = 1,
    /// The source's history is not the one that was copied.
    Diverged = 2,
}

/// The last comparison of HashKV with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Comparison {
    pub revision: i64,
    pub is_equal: bool,
}

impl Standby {
    pub const fn of(source_cluster_id: u64) -> Self {
        Self { source_cluster_id, source_bump: None, stopped: None, comparison: None }
    }
}

impl Stop {
    pub fn from_number(number: u32) -> Option<Self> {
        [Self::Compacted, Self::Diverged].into_iter().find(|it| *it as u32 == number)
    }
}
