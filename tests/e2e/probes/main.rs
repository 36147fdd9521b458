//! The probes of Kubernetes: over HTTP from the sidecar, and as a command in core's container.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::print_stderr,
    reason = "a test fails by panicking, and says what it skips"
)]

mod conventions;
mod exec;
mod scrapes;
mod situations;

use std::time::Duration;

use metastore_tests::eventually::eventually;
use metastore_tests::member::Sidecar;

const LIMIT: Duration = Duration::from_secs(20);

/// Waits until a probe has this status; its body.
async fn until(sidecar: &Sidecar, path: &str, status: u16) -> String {
    eventually(&format!("{path} answers {status}"), LIMIT, async || {
        let response = sidecar.probe(path).await;
        (response.status == status).then_some(response.body)
    })
    .await
}
