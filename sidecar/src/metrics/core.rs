//! Core's metrics. The sidecar fetches them in the background and adds them to its own, so that one
//! scrape has both.

use std::time::Duration;

use axum::body::Bytes;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tracing::debug;

use super::{families, probes};
use crate::admin::client::CoreClient;

/// Core's metrics are fetched every 5 s. Prometheus rarely scrapes more often.
const INTERVAL: Duration = Duration::from_secs(5);

/// The prefixes of the sidecar's own metric names. Core's metrics with these prefixes are dropped,
/// because a scrape may contain each metric family only once.
pub(super) const OWN_PREFIXES: [&str; 4] =
    [families::PREFIX, "metastore_core_up", "metastore_finding", probes::PREFIX];

/// The task that publishes core's newest metrics, or an empty text while core does not answer. The
/// text may be hundreds of kilobytes long, so all scrapes share one copy.
pub struct CoreMetrics<C> {
    pub core: C,
    pub publish: watch::Sender<Bytes>,
}

impl<C: CoreClient> CoreMetrics<C> {
    /// Runs until dropped.
    pub async fn run(self) {
        let mut fetches = interval(INTERVAL);
        fetches.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            fetches.tick().await;
            let text = self.core.metrics().await.unwrap_or_else(|error| {
                debug!(%error, "the sidecar has no metrics of core");
                String::new()
            });
            self.publish.send_replace(without_sidecar_families(&text).into());
        }
    }
}

fn without_sidecar_families(text: &str) -> String {
    let kept = text.lines().filter(|line| !line.is_empty() && !is_in_sidecar_family(line));
    kept.flat_map(|line| [line, "\n"]).collect()
}

fn is_in_sidecar_family(line: &str) -> bool {
    let described = line.strip_prefix("# HELP ").or_else(|| line.strip_prefix("# TYPE "));
    let name = described.unwrap_or(line);
    OWN_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::admin::client::CoreError;
    use crate::admin::fake_core::FakeCore;

    #[test]
    fn families_with_a_name_of_the_sidecar_are_left_out() {
        let text = "# HELP a Words: metastore_sidecar_x\n# TYPE a gauge\na 1\n\
            # TYPE metastore_core_up gauge\nmetastore_core_up 1\n\n\
            # TYPE etcd_server_healthcheck gauge\netcd_server_healthcheck{name=\"b\"} 1\n\
            etcd_server_health_success 1\nmetastore_sidecar_x{a=\"b\"} 2\n\
            metastore_store_bytes 3";
        assert_eq!(
            without_sidecar_families(text),
            "# HELP a Words: metastore_sidecar_x\n# TYPE a gauge\na 1\nmetastore_store_bytes 3\n"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_core_that_does_not_answer_has_no_metrics() {
        let core = Arc::new(FakeCore::default());
        core.will_return_metrics([Ok("a 1".to_owned()), Err(CoreError::Silent(INTERVAL))]);
        let (publish, mut published) = watch::channel(Bytes::new());
        let task = tokio::spawn(CoreMetrics { core, publish }.run());
        published.changed().await.unwrap();
        assert_eq!(*published.borrow_and_update(), "a 1\n");
        published.changed().await.unwrap();
        assert_eq!(*published.borrow(), "");
        task.abort();
    }
}
