//! The page and `status` give the advice that fits the situation.

use metastore_tests::client::requests::put;
use metastore_tests::cluster::{launch, list};
use metastore_tests::eventually::eventually;
use metastore_tests::member::{ANY_DISK, Core, Sidecar};

use super::{IN_POD, LIMIT, shown};

#[tokio::test]
async fn only_in_a_pod_does_kubelet_restart_a_dead_core() {
    let mut core = Core::start().await;
    let on_host = Sidecar::start(&core, &[ANY_DISK]).await;
    let in_pod = Sidecar::start(&core, &[ANY_DISK, IN_POD]).await;
    for sidecar in [&on_host, &in_pod] {
        shown(sidecar, "core serves clients").await;
    }
    core.kill();
    let text = shown(&on_host, "start core if it has exited").await;
    assert!(!text.to_lowercase().contains("kube"), "{text}");
    shown(&in_pod, "kubectl logs").await;
}

#[tokio::test]
async fn a_member_that_waits_for_its_first_start_has_a_name_and_no_false_alarm() {
    let core = launch(&list(3), 0, &[]);
    let sidecar = Sidecar::start(&core, &[]).await;
    let text = shown(&sidecar, "m0 STARTING").await;
    assert!(text.contains("name m0 id none yet") && !text.contains("not writable"), "{text}");
}

#[tokio::test]
async fn a_sidecar_on_another_data_directory_is_not_told_to_stop_core() {
    let core = Core::start().await;
    let other = tempfile::tempdir().unwrap();
    let mut sidecar =
        Sidecar::launch(other.path(), &[("METASTORE_LISTEN_CLIENT_URLS", core.url().as_str())]);
    assert_eq!(sidecar.process().ended().await.code(), Some(64));
    let output = sidecar.process().output();
    assert!(output.contains("if that is core, it uses another data directory"), "{output}");
}

#[tokio::test]
async fn a_limit_that_refuses_calls_is_a_warning() {
    let limits = [("METASTORE_RATE_LIMITS", "Put=1/1"), ("METASTORE_RATE_LIMIT_WAIT", "0")];
    let core = Core::start_with(&limits).await;
    let sidecar = Sidecar::start(&core, &[ANY_DISK]).await;
    shown(&sidecar, "core serves clients").await;
    let client = core.client();
    eventually("a put is refused", LIMIT, async || client.put(put("a", "1")).await.err()).await;
    shown(&sidecar, "rate limits refuse calls: Put=1").await;
}
