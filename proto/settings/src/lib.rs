//! Defines every setting of core and the sidecar, and reads and checks them for both programs.
//!
//! [`read()`] receives the variables as arguments, and reports all errors at once. Only
//! [`read_file`], [`data_dir_errors`], [`unit_warnings`] and the checks of a first start inspect
//! the machine. Whether a directory is writable or a port is free is checked by the process that
//! needs it.
//!
//! `read.rs` drives these steps:
//!
//! * It collects the variables that `table/` defines from the process environment and the settings
//!   file (`given.rs`, `file/`).
//! * It adds etcd's flags, variables and YAML file (`etcd/`).
//! * It parses the values (`value/`) into the structs of `settings/`.
//! * It applies the rules of `check/`, and collects the signs of a wrong start (`start_risks.rs`).
//!
//! `change.rs` decides which new values a reload applies.
//!
//! The crate also contains two pieces of behaviour that both programs share: [`compaction`] decides
//! when history may be compacted, and [`listen`] binds a TCP address.

mod change;
mod check;
pub mod compaction;
mod completions;
mod docs;
mod effective;
pub mod environment;
mod etcd;
mod file;
mod finding;
mod given;
mod help;
pub mod listen;
mod password;
mod read;
mod settings;
mod shown;
mod start_risks;
mod table;
mod value;
mod variable;

pub use change::Change;
pub use check::first_start::{
    force_requires_data, omitted_peers, peer_address_mismatch, predict_directory_error,
};
pub use check::rules::sidecar_conflict;
pub use check::stores::data_dir_errors;
pub use check::units::{
    BLOCKING_DROP_IN, ETCD_DROP_IN, SETTINGS_FILE, paths_in, runs_without_unit_settings,
    unit_warnings,
};
pub use completions::completions;
pub use docs::markdown;
pub use effective::{Effective, ValueSource};
pub use etcd::flags::{is_flag, split_arguments};
pub use file::read_file;
pub use file::syntax::quoted as quoted_value;
pub use finding::{ConfigError, Finding, Warning};
pub use help::{HELP_WIDTH, MORE_HELP, help, version, wrapping};
pub use password::{invisible_in_password, password_text, read_password};
pub use read::{Input, Review, read, read_with, review};
pub use settings::auth::{
    AuthSettings, JwtSettings, LOGIN_PASSWORD_BYTES_MAX, PASSWORD_BYTES_MAX, Password, Secret,
    SignMethod,
};
pub use settings::backup::BackupSettings;
pub use settings::discovery::DiscoverySettings;
pub use settings::follow::{FollowSettings, Login, source_urls};
pub use settings::fresh_start::FreshStart;
pub use settings::http::{Allowed, HttpSettings};
pub use settings::leader::{LeaderSettings, Priority};
pub use settings::log::{LogOutput, LogRotation, LogSettings};
pub use settings::pod::{PodSettings, RecoverFrom};
pub use settings::quotas::{PrefixQuota, QuotaSettings};
pub use settings::rates::{Exempt, Limited, RateRule, Unit};
pub use settings::restore::RestoreSettings;
pub use settings::sidecar::{
    CompactionChoice, CompactionSettings, DiskSettings, HealthSettings, SidecarSettings,
};
pub use settings::tls::{PortTlsSettings, TlsFile, TlsSettings};
pub use settings::traces::TraceSettings;
pub use settings::usage::{USAGE_DEPTH_MAX, UsageSettings};
pub use settings::{
    AdminSettings, DEFAULT_QUOTA, LimitSettings, ListenSettings, MemberSettings, RaftSettings,
    RateSettings, Settings, StoreSettings, Suspects, WarningSettings, WatchSettings,
};
pub use shown::{escape_unprintable, escape_unprintable_in_json};
pub use table::TABLE;
pub use value::ciphers::{CipherSuite, TlsVersion};
pub use value::key::unescaped_key;
pub use value::{
    ClusterState, CompactionMode, ListedMember, ListenHost, ListenUrl, LogFormat, LogLevel,
    MetricsDetail, RaftLogCompression, ReadinessMode, Share, covers,
};
pub use variable::{Kind, Process, Variable};

#[cfg(test)]
mod any_tests;
