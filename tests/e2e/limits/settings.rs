//! Settings that core reloads while it runs.

use std::time::Duration;

use metastore_tests::client::Client;
use metastore_tests::client::http;
use metastore_tests::client::requests::put;
use metastore_tests::eventually::eventually;
use metastore_tests::member::Core;
use rustix::process::Signal;

const LIMIT: Duration = Duration::from_secs(10);

/// A core with a file of settings.
struct Tuned {
    core: Core,
    file: tempfile::NamedTempFile,
}

impl Tuned {
    async fn start(lines: &str) -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), lines).unwrap();
        let path = file.path().to_str().unwrap().to_owned();
        Self { core: Core::start_with(&[("METASTORE_ENV_FILE", &path)]).await, file }
    }

    fn change(&mut self, lines: &str) {
        std::fs::write(self.file.path(), lines).unwrap();
        self.core.process().signal(Signal::HUP);
    }

    async fn until_metrics_have(&self, text: &str) {
        eventually(text, LIMIT, async || {
            let metrics = http::get(&self.core.address(), "/metrics").await.unwrap().body;
            metrics.contains(text).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_changed_rule_takes_effect_and_an_invalid_one_changes_nothing() {
    let mut tuned = Tuned::start("METASTORE_RATE_LIMITS=Put=1000\n").await;
    tuned.until_metrics_have("rule=\"Put=1000/2000\"").await;
    tuned.change("METASTORE_RATE_LIMITS=Put=1000,client:Put=500\nMETASTORE_MAX_TXN_OPS=5\n");
    tuned.until_metrics_have("rule=\"client:Put=500/1000\"").await;
    tuned.change("METASTORE_RATE_LIMITS=Put=7\nMETASTORE_MAX_TXN_OPS=many\n");
    eventually("core names the error", LIMIT, async || {
        tuned.core.output().contains("METASTORE_MAX_TXN_OPS=\"many\"").then_some(())
    })
    .await;
    tuned.until_metrics_have("rule=\"client:Put=500/1000\"").await;
}

#[tokio::test]
async fn a_larger_quota_ends_the_alarm() {
    let mut tuned = Tuned::start("METASTORE_QUOTA_BACKEND_BYTES=1MiB\n").await;
    let client = tuned.core.client();
    let put_large = async |client: &Client| client.put(put("a", vec![7; 700 << 10])).await;
    put_large(&client).await.unwrap();
    let full = put_large(&client).await.unwrap_err();
    assert_eq!(full.message(), "etcdserver: mvcc: database space exceeded");
    tuned.change("METASTORE_QUOTA_BACKEND_BYTES=100MiB\n");
    eventually("puts are accepted again", LIMIT, async || put_large(&client).await.ok()).await;
}
