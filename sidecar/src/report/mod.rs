//! The status report, which shows an operator everything that the sidecar knows. It is one value,
//! which is rendered as an HTML page, as text for a terminal, or as JSON.
//!
//! ```text
//!  Facts ─► compose ─► Report ─┬─► rows ─┬─► page (HTML)
//!             ▲                │         └─► text (terminals)
//!      history, events         └─► JSON ─► `metastore-sidecar status`
//! ```
//!
//! [`headline`], [`rows`] and [`traffic`] produce the shared wording, so that HTML and text differ
//! in their markup only.

mod alarms;
pub mod compose;
mod convert;
pub mod drawing;
pub mod events;
pub mod headline;
pub mod history;
pub mod may_stop;
pub mod model;
mod numbers;
pub mod quotas;
pub mod rows;
pub mod text;
pub mod traffic;
pub mod usage;

pub use compose::{Facts, compose};
pub use history::{LastHour, Sampler};
pub use model::Report;

#[cfg(test)]
pub(crate) mod samples;
#[cfg(test)]
mod tests;
