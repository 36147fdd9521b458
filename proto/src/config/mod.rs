//! The environment of core and the sidecar: which variables exist, and the one way to read them.
//!
//! [`read`] takes variables as values; only a `main` asks the process for them. It reports every
//! mistake at once. Except for [`read_file`] and [`wrong_store`], nothing here looks at the machine:
//! whether a directory can be written or a port is free is checked by the process that needs it.
//!
//! | question | file |
//! |---|---|
//! | which variables exist | `table/variables.rs`, `variable.rs` |
//! | what becomes of etcd's other settings, and of unknown names | `table/etcd.rs`, `table/unknown.rs` |
//! | which variables of released versions have no effect | `table/retired.rs` |
//! | how variables become settings, and where each value comes from | `read.rs`, `effective.rs` |
//! | how the settings file is read | `file/reader.rs` (bytes), `file/syntax.rs` (grammar), `file/lines.rs` (names) |
//! | which slips must not begin an empty store | `check/suspects.rs`, `file/earlier.rs`, `check/stores.rs` |
//! | which fields the programs get | `settings/sections.rs`, `settings/sidecar.rs`, `settings/traces.rs` |
//! | how the text of a value is read | `value/parse.rs`, `value/urls.rs`, `settings/rates.rs`, `value/types.rs` |
//! | which combinations are errors, and which values get a warning | `check/rules.rs`, `check/advice.rs` |
//! | how an error or a warning is printed | `finding.rs`, `shown.rs` |
//! | what a size or a duration means | `settings/meaning.rs` |
//! | which new values a running process takes over | `change.rs` |
//! | what `--help` and `docs/reference/configuration.md` say | `docs.rs` |

mod change;
mod check;
mod docs;
mod effective;
mod file;
mod finding;
mod read;
mod settings;
mod shown;
mod table;
mod value;
mod variable;

pub use change::Change;
pub use check::stores::wrong_store;
pub use docs::{help, markdown};
pub use effective::{Effective, Source};
pub use file::read_file;
pub use finding::{ConfigError, Finding, Warning};
pub use read::{Review, read, read_with, review};
pub use settings::rates::{Limited, RateRule, Unit};
pub use settings::sidecar::{CompactionSettings, DiskSettings, HealthSettings, SidecarSettings};
pub use settings::traces::TraceSettings;
pub use settings::{
    AdminSettings, DEFAULT_QUOTA, LimitSettings, ListenSettings, LogSettings, MemberSettings,
    RaftSettings, RateSettings, Settings, StoreSettings, Suspects, WarningSettings, WatchSettings,
};
pub use shown::{harmless, harmless_json};
pub use table::TABLE;
pub use value::{
    ClusterState, CompactionMode, ListedMember, ListenHost, ListenUrl, LogFormat, LogLevel,
    MetricsDetail, ReadinessMode, Share,
};
pub use variable::{Kind, Process, Variable};

#[cfg(test)]
mod any_tests;
