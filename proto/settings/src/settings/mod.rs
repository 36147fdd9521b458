//! The parsed settings, as core and the sidecar use them. `sections.rs` defines [`Settings`], and
//! most other files define and parse one group of settings.

pub(super) mod auth;
pub(super) mod backup;
pub(super) mod discovery;
pub(super) mod follow;
pub(super) mod fresh_start;
pub(super) mod http;
pub(super) mod leader;
mod list;
pub(super) mod log;
mod meaning;
pub(super) mod members;
mod open_standby;
pub(super) mod pod;
pub(super) mod quotas;
pub(super) mod rates;
pub(super) mod restore;
mod sections;
pub(super) mod sidecar;
mod spelling;
pub(super) mod tls;
pub(super) mod traces;
pub(super) mod usage;

pub(crate) use sections::TXN_OPS_MAX;
pub use sections::{
    AdminSettings, DEFAULT_QUOTA, LimitSettings, ListenSettings, MemberSettings, RaftSettings,
    RateSettings, Settings, StoreSettings, Suspects, WarningSettings, WatchSettings,
};
