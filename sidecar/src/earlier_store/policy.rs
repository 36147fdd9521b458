//! Decides whether core may create an empty store, and says why not.

use metastore_settings::FreshStart;

/// What is known of an earlier store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// The first search has not ended.
    Pending,
    /// The chart's record cannot be read, for this reason.
    Unreadable(String),
    /// The clause `source` says what shows this cluster.
    Found {
        cluster_id: u64,
        source: String,
    },
    /// No id is recorded, and the object store cannot be searched, for this reason.
    OutOfReach(String),
    None,
}

impl Evidence {
    /// The evidence after another search. Only a complete search withdraws what was found.
    pub(super) fn followed_by(self, newer: Self) -> Self {
        match (&self, &newer) {
            (Self::Found { .. }, Self::Pending | Self::Unreadable(_) | Self::OutOfReach(_)) => self,
            _ => newer,
        }
    }
}

/// Returns why core must not create an empty store, or `None` if it may. The text completes the
/// sentence "this member has no data, and ...".
pub(super) fn objection(
    evidence: &Evidence,
    fresh_start: Option<FreshStart>,
    is_pod: bool,
) -> Option<String> {
    if fresh_start == Some(FreshStart::Always) {
        return None;
    }
    match evidence {
        Evidence::None | Evidence::OutOfReach(_) => None,
        Evidence::Pending => Some("the sidecar looks for an earlier store".to_owned()),
        Evidence::Unreadable(why) => Some(why.clone()),
        Evidence::Found { cluster_id, .. }
            if fresh_start.is_some_and(|it| it.gives_up(*cluster_id)) =>
        {
            None
        }
        Evidence::Found { cluster_id, source } => {
            let setting = if is_pod { "the chart's freshStart" } else { "METASTORE_FRESH_START" };
            Some(format!(
                "{source}; mount the volume with that data, or restore a backup; to begin with an \
                 empty store, set {setting} to {cluster_id:x}: \
                 docs/operations/recovery.md#when-all-volumes-are-lost"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(cluster_id: u64) -> Evidence {
        Evidence::Found { cluster_id, source: String::new() }
    }

    #[test]
    fn a_fresh_start_applies_only_to_the_cluster_that_it_names() {
        let allows = |evidence, fresh_start| objection(&evidence, fresh_start, false).is_none();
        let after_7 = Some(FreshStart::After(7));
        assert!(allows(found(7), after_7) && allows(found(8), Some(FreshStart::Always)));
        assert!(!allows(found(7), None) && !allows(found(8), after_7));
        assert!(!allows(Evidence::Pending, after_7));
        assert!(!allows(Evidence::Unreadable(String::new()), after_7));
        assert!(allows(Evidence::None, None) && allows(Evidence::OutOfReach(String::new()), None));
    }

    #[test]
    fn a_failed_search_withdraws_no_evidence() {
        for failed in [Evidence::OutOfReach(String::new()), Evidence::Unreadable(String::new())] {
            assert_eq!(found(7).followed_by(failed), found(7));
        }
        assert_eq!(found(7).followed_by(Evidence::None), Evidence::None);
        assert_eq!(found(7).followed_by(found(8)), found(8));
    }
}
