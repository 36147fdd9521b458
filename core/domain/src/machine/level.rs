//! Feature levels.
//!
//! A level is the version of the rules by which a cluster applies commands. All members must get
//! the same result, even during a rolling upgrade. So a new command or a changed rule needs a new
//! level, which the cluster may adopt only when every member supports it. Core refuses data of an
//! unknown level. A level includes the lower ones, and does not imply that their features are used.

/// The level of a new cluster.
pub const LEVEL_FIRST: u32 = 1;
/// Users and roles.
pub const LEVEL_AUTH: u32 = 2;
/// Running as a standby, which is a live copy of another cluster, its source.
pub const LEVEL_STANDBY: u32 = 3;
/// Making a running standby writable in place of its source.
pub const LEVEL_TAKE_OVER: u32 = 4;
/// Handing the primary role over to a standby, and requesting such a hand-over as a standby.
pub const LEVEL_HAND_OVER: u32 = 5;
/// The highest level that this program knows.
pub const LEVEL: u32 = LEVEL_HAND_OVER;
