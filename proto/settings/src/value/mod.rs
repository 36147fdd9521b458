//! From text to values: numbers, sizes, durations and URLs.

pub(super) mod ciphers;
pub(super) mod key;
pub(super) mod parse;
mod types;
pub(super) mod urls;

pub use types::{ClusterState, CompactionMode, LogFormat, LogLevel, MetricsDetail, ReadinessMode};
pub use types::{ListedMember, ListenHost, ListenUrl, RaftLogCompression, Share, covers};
