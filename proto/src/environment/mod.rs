//! The environment of core and the sidecar: which variables exist, and the one way to read them.
//!
//! [`read`] takes variables as values; only a `main` asks the process for them. It reports every
//! mistake at once. Except for [`read_file`] and [`wrong_store`], nothing here looks at the machine:
//! whether a directory can be written or a port is free is checked by the process that needs it.
//!
//! | question | file |
//! |---|---|
//! | which variables exist | `table.rs`, `variable.rs` |
//! | what becomes of etcd's other settings, and of unknown names | `etcd.rs`, `unknown.rs` |
//! | which variables of released versions have no effect | `retired.rs` |
//! | how variables become settings, and where each value comes from | `read.rs`, `effective.rs` |
//! | how the settings file is read | `file.rs` (bytes), `syntax.rs` (grammar), `lines.rs` (names) |
//! | which slips must not begin an empty store | `doubts.rs`, `earlier.rs`, `stores.rs` |
//! | which fields the programs get | `settings.rs`, `sidecar.rs`, `traces.rs` |
//! | how the text of a value is read | `parse.rs`, `urls.rs`, `rates.rs`, `value.rs` |
//! | which combinations are errors, and which values get a warning | `check.rs`, `advice.rs` |
//! | how an error or a warning is printed | `finding.rs`, `shown.rs` |
//! | what a size or a duration means | `meaning.rs` |
//! | which new values a running process takes over | `change.rs` |
//! | what `--help` and `docs/configuration.md` say | `docs.rs` |

mod advice;
mod change;
mod check;
mod docs;
mod doubts;
mod earlier;
mod effective;
mod etcd;
mod file;
mod finding;
mod lines;
mod meaning;
mod parse;
mod rates;
mod read;
mod retired;
mod settings;
mod shown;
mod sidecar;
mod stores;
mod syntax;
mod table;
mod traces;
mod unknown;
mod urls;
mod value;
mod variable;

pub use change::Change;
pub use docs::{help, markdown};
pub use effective::{Effective, Source};
pub use file::read_file;
pub use finding::{Finding, Mistake, Warning};
pub use rates::{Limited, RateRule, Unit};
pub use read::{Review, read, read_with, review};
pub use settings::{
    AdminSettings, DEFAULT_QUOTA, Doubts, LimitSettings, ListenSettings, LogSettings,
    MemberSettings, RaftSettings, RateSettings, Settings, StoreSettings, WarningSettings,
    WatchSettings,
};
pub use shown::{harmless, harmless_json};
pub use sidecar::{CompactionSettings, DiskSettings, HealthSettings, SidecarSettings};
pub use stores::wrong_store;
pub use table::TABLE;
pub use traces::TraceSettings;
pub use value::{
    ClusterState, CompactionMode, ListedMember, ListenHost, ListenUrl, LogFormat, LogLevel,
    MetricsDetail, ReadinessMode, Share,
};
pub use variable::{Kind, Process, Variable};

#[cfg(test)]
mod any_tests;
#[cfg(test)]
mod etcd_tests;
