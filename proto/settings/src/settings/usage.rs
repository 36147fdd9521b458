//! The settings of the usage scan, which finds the key prefixes that use the most space. Prefixes
//! can reveal key names, so a depth limits how much of them is shown to unauthenticated viewers.

use std::time::Duration;

use super::tls::PortTlsSettings;
use crate::finding::ConfigError;
use crate::table::Fields;
use crate::value::parse::{self, Parsed, refusal};

/// The number of prefix levels that core measures.
pub const USAGE_DEPTH_MAX: u32 = 6;
/// What `auto` means for a store that every client may read.
const OPEN_DEPTH: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsageSettings {
    /// The time between two scans. With zero, core scans only on request, and does not sample
    /// writes.
    pub interval: Duration,
    /// `None` is `auto`.
    public_depth: Option<u32>,
}

impl UsageSettings {
    pub(crate) fn parse(fields: &Fields, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            interval: fields.usage_interval.take(errors, parse::duration),
            public_depth: fields.usage_public_depth.take(errors, depth),
        }
    }

    /// Returns how many prefix levels the metrics and the status page may show. `auto` shows none
    /// if clients must log in (`requires_users`) or present a certificate on the client `port`.
    pub fn public_depth(&self, port: &PortTlsSettings, requires_users: bool) -> u32 {
        let auto = if requires_users || port.requires_certificates() { 0 } else { OPEN_DEPTH };
        self.public_depth.unwrap_or(auto)
    }
}

fn depth(text: &str) -> Parsed<Option<u32>> {
    if text.eq_ignore_ascii_case("auto") {
        return Ok(None);
    }
    parse::count(0..=USAGE_DEPTH_MAX)(text).map(Some).map_err(|_range| {
        refusal(
            "not a number of levels",
            format!("write auto, or a number from 0 to {USAGE_DEPTH_MAX}"),
        )
    })
}
