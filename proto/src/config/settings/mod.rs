//! The parsed settings that the programs get.

pub(super) mod auth;
pub(super) mod backup;
mod meaning;
pub(super) mod pod;
pub(super) mod rates;
pub(super) mod restore;
mod sections;
pub(super) mod sidecar;
pub(super) mod tls;
pub(super) mod traces;

pub(crate) use sections::TXN_OPS_MAX;
pub use sections::{
    AdminSettings, DEFAULT_QUOTA, LimitSettings, ListenSettings, LogSettings, MemberSettings,
    RaftSettings, RateSettings, Settings, StoreSettings, Suspects, WarningSettings, WatchSettings,
};
