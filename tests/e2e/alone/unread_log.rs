//! Nothing waits for the reader of the log.

use metastore_messages::etcdserverpb::AuthRoleAddRequest;
use metastore_messages::etcdserverpb::auth_client::AuthClient;
use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, UnreadLog};

const DROPPED: &str = "metastore_log_lines_dropped_total";

#[tokio::test]
async fn lines_are_dropped_and_counted_and_audit_lines_are_kept() {
    let mut log = UnreadLog::full();
    let mut core = Core::launch_after(&log.redirection(), &[("METASTORE_LOG_LEVEL", "debug")]);
    core.ready().await;
    eventually("lines are dropped", 3 * START_LIMIT, async || {
        // Each connection is a line.
        for _ in 0..500 {
            http::get(&core.address(), "/version").await.unwrap();
        }
        core.metric::<u64>(DROPPED).await.filter(|lines| *lines > 0)
    })
    .await;
    let role = AuthRoleAddRequest { name: "auditor".to_owned() };
    AuthClient::new(core.client().channel()).role_add(role).await.unwrap();
    let reported = async || Some(log.read()).filter(|it| it.contains("log lines were dropped"));
    let text = eventually("the log reports the gap", START_LIMIT, reported).await;
    assert!(text.contains("role 'auditor'") && text.contains("audit_lines=0"));
}

#[tokio::test]
async fn core_serves_and_stops_while_one_output_blocks() {
    let log = UnreadLog::full();
    let mut core =
        Core::launch_after(&log.redirection(), &[("METASTORE_LOG_OUTPUTS", "stderr,stdout")]);
    core.ready().await;
    core.client().set("a", "1").await;
    core.client().snapshot().await.unwrap();
    assert!(core.stop().await.success());
    assert!(core.output().contains("a snapshot is sent to a client"));
}

#[tokio::test]
async fn the_last_error_reaches_a_reader_that_is_late() {
    let mut log = UnreadLog::full();
    let first = Core::start().await;
    let settings = [
        ("METASTORE_LOG_OUTPUTS", "stderr,stdout"),
        ("METASTORE_LISTEN_CLIENT_URLS", &first.url()),
    ];
    let mut core = Core::launch_after(&log.redirection(), &settings);
    let stops = async || core.output().contains("core stops: ").then_some(());
    eventually("the other output has the error", START_LIMIT, stops).await;
    log.read();
    assert!(!core.process().ended().await.success());
    assert!(log.read().contains("core stops: "));
}

#[tokio::test]
async fn a_full_pipe_that_does_not_block_loses_no_audit_line() {
    let mut log = UnreadLog::full();
    let prelude = format!("{}; dd if=/dev/null oflag=nonblock status=none >&2", log.redirection());
    let mut core = Core::launch_after(&prelude, &[]);
    core.ready().await;
    let mut auth = AuthClient::new(core.client().channel());
    for number in 0..200 {
        auth.role_add(AuthRoleAddRequest { name: format!("auditor{number}") }).await.unwrap();
    }
    let has_all = async || (log.read().matches("role 'auditor").count() == 200).then_some(());
    eventually("the log has every line", START_LIMIT, has_all).await;
    assert_eq!(core.metric::<u64>(DROPPED).await, Some(0));
}

#[tokio::test]
async fn lines_that_an_output_refuses_are_counted_once() {
    for (prelude, outputs) in [("exec 2>/dev/full", "stderr"), ("true", "/dev/full")] {
        let mut core = Core::launch_after(prelude, &[("METASTORE_LOG_OUTPUTS", outputs)]);
        core.ready().await;
        let mut auth = AuthClient::new(core.client().channel());
        for number in 0..200 {
            auth.role_add(AuthRoleAddRequest { name: format!("auditor{number}") }).await.unwrap();
        }
        let counted = async || core.metric::<u64>(DROPPED).await.filter(|lines| *lines > 200);
        assert!(eventually("the lines are counted", START_LIMIT, counted).await < 300, "{outputs}");
    }
}
