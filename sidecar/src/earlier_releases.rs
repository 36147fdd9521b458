//! Extracts facts from the status messages of releases up to 0.3.0, which do not report those facts
//! as fields.
//!
//! Callers use these functions only if the corresponding field is not set. The matched texts belong
//! to released programs, so they never change. The main input is `waits_for`, a sentence in which
//! core says what it is waiting for.

/// Whether a pod is waiting with an empty data directory. `text` is core's `waits_for`, or the
/// phase in a sidecar's report, which includes `waits_for`.
pub fn has_no_data(text: &str) -> bool {
    text.contains("this pod has no data") || text.contains("no pod has data")
}

/// Whether core's `waits_for` names this pod as one that may have data and does not respond.
pub fn names_silent_pod(waits_for: &str, pod: &str) -> bool {
    let Some((_, pods)) = waits_for.split_once("these pods may have some") else { return false };
    pods.contains(&format!("{pod} ("))
}

/// Why core has no connection to a member, from that member's `waits_for`.
pub fn connection_failure(waits_for: &str) -> Option<&str> {
    let why = waits_for.strip_prefix("a connection")?;
    Some(why.trim_start_matches([':', ' ']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT: &str = "this pod has no data, and these pods may have some: a-0 (it is \
        starting), a-2 (connection refused)";

    #[test]
    fn each_wait_without_data_is_recognized() {
        let waits = [
            SILENT,
            "this pod has no data, and no pod of the cluster that it was joining responds",
            "this pod has no data, and cannot tell whether other pods have: forbidden",
            "starting, and waits: this pod has no data, and no other pod has a cluster yet",
            "no pod has data, and a-0 restores it; see its log",
            "no pod has data, and the restore token \"1\" has been used by a-0",
            "no pod has data, and METASTORE_FOLLOW_PROMOTE allows no empty cluster",
        ];
        for text in waits {
            assert!(has_no_data(text), "{text}");
        }
    }

    #[test]
    fn with_any_other_wait_a_pod_counts_as_having_data() {
        let waits = [
            "",
            "it has its data, and no leader yet",
            "this pod was restored, and all others must run without data: a-1 (it is starting)",
            "this pod has data of the cluster 1f, and a-1 leads the cluster 2e",
            "the data of this pod is damaged, and it waits for a quorum of the others",
        ];
        for text in waits {
            assert!(!has_no_data(text), "{text}");
        }
    }

    #[test]
    fn only_the_listed_pods_are_silent() {
        let silent = ["a-0", "a-1", "a-2"].map(|pod| names_silent_pod(SILENT, pod));
        assert_eq!(silent, [true, false, true]);
        assert!(!names_silent_pod("a-1 (the leader) does not reach the new member", "a-1"));
    }

    #[test]
    fn a_missing_connection_has_its_reason() {
        assert_eq!(connection_failure("a connection: timeout"), Some("timeout"));
        assert_eq!(connection_failure("a snapshot: the leader has removed the log entries"), None);
        assert_eq!(connection_failure(""), None);
    }
}
