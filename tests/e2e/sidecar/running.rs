//! The sidecar's process: settings that change while it runs, and its end.

use std::path::PathBuf;
use std::time::Duration;

use metastore_tests::client::requests::{Operation, key, put, txn};
use metastore_tests::eventually::{eventually, throughout};
use metastore_tests::member::{Core, Sidecar};
use rustix::process::Signal;
use tempfile::TempDir;

use super::{IN_POD, LIMIT, shown, until};

/// Longer than a test waits for a process to exit.
const LONG_GRACE: (&str, &str) = ("METASTORE_SIDECAR_SHUTDOWN_GRACE", "120s");

/// A file of settings beside a core.
struct File {
    path: PathBuf,
    _dir: TempDir,
}

impl File {
    fn new(content: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        let file = Self { path: dir.path().join("settings"), _dir: dir };
        file.write(content);
        file
    }

    /// Replaces the file, as Kubernetes does.
    fn write(&self, content: &str) {
        let new = self.path.with_extension("new");
        std::fs::write(&new, content).unwrap();
        std::fs::rename(new, &self.path).unwrap();
    }

    fn variable(&self) -> (&str, &str) {
        ("METASTORE_ENV_FILE", self.path.to_str().unwrap())
    }
}

async fn until_metric(sidecar: &Sidecar, line: &str) {
    eventually(line, LIMIT, async || {
        let text = sidecar.probe("/metrics").await.body;
        text.lines().any(|found| found == line).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_changed_file_is_reloaded() {
    let core = Core::start().await;
    let client = core.client();
    let first = client.set("a", "1").await;
    for _ in 0..50 {
        client.set("a", "2").await;
    }
    let file = File::new("METASTORE_AUTO_COMPACT=false\nMETASTORE_CHECK_INTERVAL=1s\n");
    let sidecar = Sidecar::start(&core, &[file.variable()]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    let at = |revision| {
        client.range(metastore_messages::etcdserverpb::RangeRequest { revision, ..key("a") })
    };
    throughout("nothing is compacted while that is off", Duration::from_secs(2), async || {
        at(first).await.is_ok()
    })
    .await;
    file.write(
        "METASTORE_CHECK_INTERVAL=1s\nMETASTORE_KEEP_REVISIONS=10\nMETASTORE_KEEP_DURATION=0\n",
    );
    eventually("history is compacted", LIMIT, async || at(first).await.err()).await;
    until_metric(&sidecar, "metastore_sidecar_config_reloads_total{result=\"taken\"} 1").await;
}

/// Whether core refuses a transaction of two operations as too large.
async fn refuses_two(core: &Core) -> bool {
    let two = txn([put("a", "1").op(), put("b", "1").op()]);
    let refused = core.client().txn(two).await.err();
    refused.is_some_and(|status| status.message().contains("too many operations"))
}

#[tokio::test]
async fn core_has_its_part_of_the_file_without_a_restart_and_after_one() {
    let mut core = Core::start().await;
    let file = File::new("METASTORE_KEEP_REVISIONS=10\n");
    let sidecar = Sidecar::start(&core, &[file.variable()]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    assert!(!refuses_two(&core).await);
    file.write("METASTORE_MAX_TXN_OPS=1\n");
    eventually("core has the new value", LIMIT, async || refuses_two(&core).await.then_some(()))
        .await;
    core.kill();
    core.restart().await;
    eventually("the next core has it, too", LIMIT, async || refuses_two(&core).await.then_some(()))
        .await;
    file.write("METASTORE_MAX_TXN_OPS=1\nMETASTORE_SERVING_THREADS=3\n");
    eventually("what needs a restart is a warning", LIMIT, async || {
        let health = sidecar.probe("/health").await.body;
        health.contains("METASTORE_SERVING_THREADS has changed").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_changed_log_level_holds_for_the_running_core() {
    let core = Core::start().await;
    let file = File::new("METASTORE_LOG_LEVEL=info\n");
    let mut sidecar = Sidecar::start(&core, &[file.variable()]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    let client = core.client();
    // Core logs each call at the level debug.
    let logs_calls = async || {
        client.kv().range(key("a")).await.unwrap();
        core.output().contains("a call has ended")
    };
    assert!(!logs_calls().await);
    file.write("METASTORE_LOG_LEVEL=debug\n");
    sidecar.process().signal(Signal::HUP);
    eventually("core logs calls", LIMIT, async || logs_calls().await.then_some(())).await;
}

#[tokio::test]
async fn a_wrong_file_changes_nothing_and_is_a_warning() {
    let core = Core::start().await;
    let file = File::new("METASTORE_KEEP_REVISIONS=10\n");
    let mut sidecar = Sidecar::start(&core, &[file.variable()]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    file.write("METASTORE_KEEP_REVISIONS=none\nMETASTORE_NAME=other\n");
    sidecar.process().signal(Signal::HUP);
    until_metric(&sidecar, "metastore_sidecar_config_last_reload_successful 0").await;
    let health = until(&sidecar, "/health", 200, LIMIT).await;
    assert!(health.contains("METASTORE_KEEP_REVISIONS"), "{health}");
    file.write("METASTORE_KEEP_REVISIONS=10\nMETASTORE_NAME=other\n");
    until_metric(&sidecar, "metastore_sidecar_config_last_reload_successful 1").await;
    let health = until(&sidecar, "/health", 200, LIMIT).await;
    assert!(health.contains("METASTORE_NAME has changed"), "{health}");
    assert!(!health.contains("METASTORE_KEEP_REVISIONS"), "{health}");
}

#[tokio::test]
async fn it_answers_as_long_as_core_is_there() {
    let mut core = Core::start().await;
    let mut sidecar = Sidecar::start(&core, &[LONG_GRACE]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    sidecar.process().signal(Signal::TERM);
    throughout("it goes on answering", Duration::from_secs(2), async || {
        sidecar.probe("/liveness").await.status == 200
    })
    .await;
    core.stop().await;
    assert!(sidecar.process().ended().await.success());
}

#[tokio::test]
async fn by_default_it_waits_for_core_only_in_a_pod() {
    const WAITS: &str = "the sidecar stops when core has stopped";
    let mut core = Core::start().await;
    let mut on_host = Sidecar::start(&core, &[]).await;
    let mut in_pod = Sidecar::start(&core, &[IN_POD]).await;
    assert!(on_host.process().stop().await.success());
    assert!(!on_host.process().output().contains(WAITS));
    in_pod.process().signal(Signal::TERM);
    eventually(WAITS, LIMIT, async || in_pod.process().output().contains(WAITS).then_some(()))
        .await;
    core.stop().await;
    assert!(in_pod.process().ended().await.success());
}

#[tokio::test]
async fn only_what_needs_a_restart_asks_for_one() {
    // Both programs read the file. The environment of the sidecar overrides its address.
    let shared = "METASTORE_SIDECAR_LISTEN=127.0.0.1:1\n";
    let file = File::new(shared);
    let core = Core::start_with(&[file.variable()]).await;
    let sidecar = Sidecar::start(&core, &[file.variable()]).await;
    file.write(&format!(
        "{shared}METASTORE_INITIAL_CLUSTER_STATE=existing\nMETASTORE_SERVING_THREADS=3\n"
    ));
    let text = shown(&sidecar, "METASTORE_SERVING_THREADS has changed").await;
    assert_eq!(text.matches("has changed").count(), 1, "{text}");
}

#[tokio::test]
async fn it_ends_after_its_grace_at_the_latest() {
    let core = Core::start().await;
    let grace = [("METASTORE_SIDECAR_SHUTDOWN_GRACE", "1s")];
    let mut sidecar = Sidecar::start(&core, &grace).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    assert!(sidecar.process().stop().await.success());
}

#[tokio::test]
async fn it_ends_at_once_where_there_is_no_core() {
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let mut sidecar = Sidecar::start_on(dir.path(), &[LONG_GRACE]).await;
    assert!(sidecar.process().stop().await.success());
}

/// A defective volume must not stop the probes.
#[tokio::test]
async fn an_unreadable_file_blocks_no_probe() {
    let core = Core::start().await;
    let file = File::new("METASTORE_KEEP_REVISIONS=10\n");
    let mut sidecar = Sidecar::start(&core, &[file.variable()]).await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
    std::fs::remove_file(&file.path).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        &file.path,
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR,
        0,
    )
    .unwrap();
    sidecar.process().signal(Signal::HUP);
    until_metric(&sidecar, "metastore_sidecar_config_last_reload_successful 0").await;
    std::fs::remove_file(&file.path).unwrap();
    let lines: Vec<_> = (0..5_000).map(|n| format!("METASTORE_KEEP_REVISION_{n}=1")).collect();
    file.write(&format!("METASTORE_{}=1\n{}\n", "A".repeat(300_000), lines.join("\n")));
    sidecar.process().signal(Signal::HUP);
    // An unoptimised sidecar needs seconds of CPU time for this file.
    eventually("some of the errors are shown", 6 * LIMIT, async || {
        let health = sidecar.probe("/health").await;
        assert_eq!(health.status, 200);
        health.body.contains("more errors").then_some(())
    })
    .await;
    assert!(sidecar.probe("/health").await.body.len() < 100_000);
}

#[tokio::test]
async fn an_unresponsive_connection_is_replaced_by_one_to_the_new_core() {
    let mut core = Core::start().await;
    core.kill();
    let socket = core.data().join("admin.sock");
    std::fs::remove_file(&socket).ok();
    let silent = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    let sidecar = Sidecar::start(&core, &[]).await;
    // The sidecar is connected, and gets no response.
    let accepted = tokio::task::spawn_blocking(move || silent.accept().map(|it| (it, silent)));
    let _kept = accepted.await.unwrap().unwrap();
    std::fs::remove_file(&socket).unwrap();
    core.restart().await;
    until(&sidecar, "/readiness", 200, LIMIT).await;
}

/// The log collector may stall. A pipe holds 64 KiB.
#[tokio::test]
async fn an_unread_log_stops_nothing() {
    const ROUNDS: usize = 60;
    let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
    let lines: Vec<_> = (0..100).map(|n| format!("METASTORE_UNKNOWN_{n}=1\n")).collect();
    let file = File::new("");
    let port = metastore_tests::member::free_port();
    let listen = format!("127.0.0.1:{port}");
    let mut sidecar = std::process::Command::new(metastore_tests::member::sidecar_binary())
        .env_clear()
        .env("METASTORE_DATA_DIR", dir.path())
        .env("METASTORE_SIDECAR_LISTEN", &listen)
        .env(file.variable().0, file.variable().1)
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let get = async |path: &str| metastore_tests::client::http::get(&listen, path).await.ok();
    eventually("the sidecar answers", LIMIT, async || get("/sidecar/livez").await).await;
    let pid = rustix::process::Pid::from_raw(sidecar.id().cast_signed()).unwrap();
    for round in 1..=ROUNDS {
        file.write(&format!("# {round}\n{}", lines.concat()));
        rustix::process::kill_process(pid, Signal::HUP).unwrap();
        eventually("the sidecar refuses the file once more", LIMIT, async || {
            let metrics = get("/metrics").await?.body;
            let refused = metrics.lines().find_map(|line| {
                line.strip_prefix("metastore_sidecar_config_reloads_total{result=\"refused\"} ")
            })?;
            (refused.parse::<usize>().unwrap() >= round).then_some(())
        })
        .await;
    }
    rustix::process::kill_process(pid, Signal::TERM).unwrap();
    eventually("it ends", LIMIT, async || sidecar.try_wait().unwrap()).await;
}
