//! The value of METASTORE_FRESH_START.

use crate::value::parse;

/// The operator's permission to create an empty store in place of an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreshStart {
    /// It applies only to the cluster with this id.
    After(u64),
    Always,
}

impl FreshStart {
    /// Whether an empty store may replace this cluster.
    pub fn gives_up(self, cluster_id: u64) -> bool {
        self == Self::Always || self == Self::After(cluster_id)
    }

    pub(super) fn parse(text: &str) -> parse::Parsed<Self> {
        if text.eq_ignore_ascii_case("always") {
            return Ok(Self::Always);
        }
        let remedy = "write the id of the earlier cluster, which the waiting member logs";
        parse::cluster_id(text, remedy).map(Self::After)
    }
}
