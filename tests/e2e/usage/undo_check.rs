//! `undo` says when its keys do not stay, and knows the objects of Kubernetes.

use metastore_tests::client::requests::{delete, watch_prefix};
use metastore_tests::client::watching::Watching;
use metastore_tests::member::Core;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::undo::{delete_prefix, undo, values};

/// An object as the API server stores a custom resource. `padding` makes its value larger.
pub(crate) fn object(is_terminating: bool, padding: usize) -> String {
    let timestamp = is_terminating.then_some("2026-03-01T12:00:00Z");
    let metadata = json!({"name": "a", "deletionTimestamp": timestamp});
    format!(r#"{{"apiVersion":"v1","data":"{}","metadata":{metadata}}}"#, "x".repeat(padding))
}

#[tokio::test]
async fn keys_that_are_deleted_again_are_named_and_keys_that_only_change_are_not() {
    const KEYS: [&str; 7] = [
        "changed",
        "deleted",
        "ipaddresses/10.0.0.1",
        "marked",
        "overwritten",
        "recreated",
        "same",
    ];
    let core = Core::start().await;
    let client = core.client();
    for key in KEYS {
        client.set(format!("/a/{key}"), object(false, 5000)).await;
    }
    let revision = client.revision().await.to_string();
    let line = ["undo", "/a/", "--to-revision", &revision, "--overwrite", "--apply", "--json"];
    for is_deleted_again in [false, true] {
        delete_prefix(&client, "/a/").await;
        client.set("/a/overwritten", "new").await;
        let mut watch = Watching::one(&client, watch_prefix("/a/")).await;
        let mut running = core.command(&line);
        watch.events(KEYS.len()).await;
        running.signal(Signal::STOP);
        client.set("/a/changed", object(false, 1)).await;
        if is_deleted_again {
            for key in ["/a/deleted", "/a/ipaddresses/10.0.0.1", "/a/overwritten", "/a/recreated"] {
                client.delete(delete(key)).await.unwrap();
            }
            client.set("/a/recreated", object(false, 5000)).await;
            client.set("/a/marked", object(true, 5000)).await;
            // The check does not depend on the history.
            client.compact_to(client.revision().await).await;
        }
        running.signal(Signal::CONT);
        let code = running.ended().await.code();
        let output = running.output();
        let report = output.lines().find(|line| line.starts_with('{')).unwrap();
        let report: Value = serde_json::from_str(report).unwrap();
        if !is_deleted_again {
            assert_eq!((code, &report["deleted_again"]["count"]), (Some(0), &json!(0)), "{output}");
            continue;
        }
        assert_eq!(code, Some(69), "{output}");
        let lost = json!(["/a/deleted", "/a/marked", "/a/overwritten", "/a/recreated"]);
        assert_eq!(report["deleted_again"]["keys"], lost);
        assert!(
            output.contains("deleted again: /a/deleted and 3 more; stop every kube-controller")
        );
    }
}

#[tokio::test]
async fn the_dry_run_has_the_procedure_for_kubernetes_and_warns_of_terminating_objects() {
    let core = Core::start().await;
    let client = core.client();
    client.set("/t/namespaces/shop", object(false, 0)).await;
    client.set("/t/secrets/shop/a", "k8s:enc:aescbc:v1:key:...").await;
    let before = client.set("/plain/a", "1").await;
    let late = client.set("/t/namespaces/shop", object(true, 0)).await;
    delete_prefix(&client, "/t/secrets/").await;
    delete_prefix(&client, "/plain/").await;

    let stuck = undo(&core, &format!("/t/ --to-revision {before}")).await;
    assert!(stuck.stderr.contains("is deleting /t/namespaces/shop, and will finish that unless"));
    assert!(stuck.text().contains("1. Stop every kube-controller-manager"));
    let overwriting = undo(&core, &format!("/t/ --to-revision {before} --overwrite")).await;
    assert!(!overwriting.stderr.contains("warning"), "{overwriting:?}");
    let plain = undo(&core, &format!("/plain/ --to-revision {before}")).await.text();
    assert!(!plain.contains("Kubernetes"), "{plain}");

    delete_prefix(&client, "/t/").await;
    let ran = undo(&core, &format!("/t/ --to-revision {late} --apply --json")).await;
    let warning = ran.stderr.find("warning: Kubernetes was already deleting /t/namespaces/shop");
    assert!(warning.is_some() && warning < ran.stderr.find("writing: "), "{ran:?}");
    assert_eq!(ran.json()["was_terminating"]["keys"], json!(["/t/namespaces/shop"]));
}

#[tokio::test]
async fn a_namespace_with_the_name_of_the_prefix_selects_only_its_own_keys() {
    let core = Core::start().await;
    let client = core.client();
    for key in ["namespaces/registry", "pods/registry/a", "rolebindings/other/revoked"] {
        client.set(format!("/registry/{key}"), "v").await;
    }
    let revision = client.revision().await;
    delete_prefix(&client, "/").await;
    let line = "/registry/ --segment registry --json";
    assert_eq!(undo(&core, &format!("{line} --list")).await.json()["bursts"][0]["count"], 2);
    undo(&core, &format!("{line} --to-revision {revision} --apply")).await.json();
    let expected = ["/registry/namespaces/registry", "/registry/pods/registry/a"];
    assert!(values(&client, "/").await.keys().eq(expected));
}
