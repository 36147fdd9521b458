//! Routes, JSON keys, metrics and commands: what running programs show is compared with
//! `names.txt`.

use std::collections::BTreeSet;
use std::process::Command;

use metastore_tests::client::http;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, START_LIMIT, Sidecar, core_binary, sidecar_binary};
use serde_json::Value;

use crate::{read, releases};

const OF_CORE: &str = "/health /health?serializable=true /version /metrics /livez?verbose \
    /readyz?verbose /debug/vars";
const OF_SIDECAR: &str = "/ /?format=html /?format=json /report.json /configuration /favicon.ico /health \
    /health?exclude=NOSPACE /version /metrics /sidecar/livez /sidecar/livez?format=json \
    /startup?verbose /readiness?verbose /readyz?verbose /liveness?verbose /livez?verbose \
    /startup?format=json /readiness?format=json /liveness?format=json";
const COMMANDS: &[&str] = &[
    "core --help",
    "core -h",
    "core --version",
    "core -V",
    "core probe startup",
    "core probe ready",
    "core probe live",
    "core probe",
    "core --no-such-flag",
    "core version",
    "core help restore",
    "core completions bash",
    "core validate --explain",
    "core validate --help",
    "core root-password --help",
    "core restore --help",
    "core take-over --help",
    "core take-over --check",
    "core take-over",
    "core undo --help",
    "core undo key --to-revision 1 --json",
    "core undo key --to-revision 2 --apply",
    "core undo key",
    "core export --help",
    "core verify --help",
    "core inspect --help",
    "sidecar --help",
    "sidecar version",
    "sidecar completions bash",
    "sidecar validate --help",
    "sidecar status --help",
    "sidecar usage --help",
    "sidecar usage --json",
    "sidecar usage --depth 2 --wait 0",
    "sidecar usage k --limit 1 --json",
    "sidecar usage k --wait 0",
    "sidecar backup --help",
    "sidecar backups --help",
    "sidecar rollout --help",
    "sidecar --version",
    "sidecar validate",
    "sidecar validate --explain --format json",
    "sidecar status",
    "sidecar status --format=json",
    "sidecar status --format yaml",
    "sidecar --no-such-flag",
    // This deletes the key, so that the list has an entry.
    "core undo key --to-revision 1 --delete --apply --wait 0",
    "core undo key --list --json",
    "core undo key --list --apply",
    // The last one: core is not ready afterwards.
    "core prestop 0",
];
/// They run in this order, in a directory whose `backups` is the object store.
const BACKUP_COMMANDS: &[&str] = &[
    "sidecar backup --full",
    "core verify",
    "sidecar backups --json",
    "core export backups etcd.db",
    "core inspect etcd.db --json",
    "core inspect etcd.db --key key --values --json",
    "core inspect backups --json",
    "core inspect absent.db",
    "core undo key --from backups --json",
    "core undo key --from etcd.db --to-revision 1",
    "core undo key --from etcd.db --list",
    "core undo key --from backups --list --json",
    "core restore etcd.db --data-dir restored",
    "core restore etcd.db --data-dir restored --bump-revision 0",
    "core restore absent.db --data-dir other",
];

/// It makes a warning, whose keys are names, too.
const WARNED: (&str, &str) = ("METASTORE_WAL_DIR", "/wal");

/// The first scan may precede the first key.
const SCAN_OFTEN: (&str, &str) = ("METASTORE_USAGE_INTERVAL", "1s");

const LAST_BACKUP: &str = "metastore_backup_last_success_timestamp_seconds ";

/// A standby has these samples only after its first comparison and its first scans.
const LATE_METRICS: [&str; 3] = [
    "metastore_standby_hashes_agree 1",
    "metastore_prefix_quota_used_keys{",
    "metastore_usage_keys{",
];

type Names = BTreeSet<String>;

/// The names of a member that serves, after the first run of compaction and the first usage scan.
async fn names() -> Names {
    let core = Core::start_with(&[("METASTORE_METRICS", "extensive"), SCAN_OFTEN]).await;
    core.client().set("key", "value").await;
    let sidecar = Sidecar::start(&core, &[("METASTORE_CHECK_INTERVAL", "1s")]).await;
    eventually("the sidecar knows all", START_LIMIT, async || {
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        let is_complete = report["healthy"] == true
            && report["disk"]["space"].is_object()
            && report["compaction"]["last_run"].is_object()
            && report["usage"].is_object();
        is_complete.then_some(())
    })
    .await;
    shows_metrics(&sidecar, &["metastore_usage_keys{"]).await;
    let mut names = Names::new();
    for (program, address, paths) in
        [("core", core.address(), OF_CORE), ("sidecar", sidecar.address(), OF_SIDECAR)]
    {
        for path in paths.split(' ') {
            of_route(&mut names, program, &address, path).await;
        }
    }
    for line in COMMANDS {
        of_command(&mut names, line, &core, &sidecar, |command| command.env(WARNED.0, WARNED.1));
    }
    names.extend(names_of_backups().await);
    names.extend(names_of_standby().await);
    names
}

/// The commands, JSON keys and metrics that require backups.
async fn names_of_backups() -> Names {
    let dir = tempfile::tempdir().unwrap();
    let core = Core::start().await;
    let mut names = Names::new();
    core.client().set("key", "value").await;
    std::fs::create_dir(dir.path().join("backups")).unwrap();
    let url = format!("file://{}/backups", dir.path().display());
    let variables = [("METASTORE_BACKUP_URL", &*url), ("METASTORE_BACKUP_LOG_INTERVAL", "1s")];
    let sidecar = Sidecar::start(&core, &variables).await;
    eventually("the first backup is stored", START_LIMIT, async || {
        let metrics = sidecar.probe("/metrics").await.body;
        let time = metrics.lines().find_map(|line| line.strip_prefix(LAST_BACKUP))?;
        (time.trim() != "0").then_some(())
    })
    .await;
    for path in ["/report.json", "/metrics"] {
        of_route(&mut names, "sidecar", &sidecar.address(), path).await;
    }
    names.retain(|name| name.contains("backup"));
    for line in BACKUP_COMMANDS {
        of_command(&mut names, line, &core, &sidecar, |it| it.envs(variables).current_dir(&dir));
    }
    names
}

/// The JSON keys and metrics that require a standby, a quota, or keys with a prefix.
async fn names_of_standby() -> Names {
    let source = Core::start().await;
    source.client().set("/jobs/key", "value").await;
    let url = source.url();
    let core = Core::start_with(&[
        ("METASTORE_FOLLOW", url.as_str()),
        ("METASTORE_FOLLOW_CHECK_INTERVAL", "1s"),
        ("METASTORE_PREFIX_QUOTAS", "/jobs/=1MiB/10keys"),
        ("METASTORE_USAGE_PUBLIC_DEPTH", "2"),
        SCAN_OFTEN,
    ])
    .await;
    let sidecar = Sidecar::start(&core, &[]).await;
    eventually("the standby has compared and scanned its copy", START_LIMIT, async || {
        let report: Value = serde_json::from_str(&sidecar.probe("/report.json").await.body).ok()?;
        let is_complete = report["standby"].is_object()
            && report["quotas"][0].is_object()
            && report["usage"]["prefixes"][0].is_object();
        is_complete.then_some(())
    })
    .await;
    shows_metrics(&sidecar, &LATE_METRICS).await;
    let mut names = Names::new();
    for path in ["/report.json", "/metrics"] {
        of_route(&mut names, "sidecar", &sidecar.address(), path).await;
    }
    names.retain(|name| ["standby", "quota", "usage"].iter().any(|it| name.contains(it)));
    names
}

/// Asks for no other route meanwhile, which would use up the rate that the sidecar allows a client.
async fn shows_metrics(sidecar: &Sidecar, samples: &[&str]) {
    eventually(&format!("the sidecar shows {samples:?}"), START_LIMIT, async || {
        let metrics = sidecar.probe("/metrics").await.body;
        samples.iter().all(|it| metrics.contains(it)).then_some(())
    })
    .await;
}

/// The exit code of a command, the keys of its JSON, and the options in its help.
fn of_command(
    names: &mut Names,
    line: &str,
    core: &Core,
    sidecar: &Sidecar,
    adjust: impl FnOnce(&mut Command) -> &mut Command,
) {
    let (program, arguments) = line.split_once(' ').unwrap();
    let mut command =
        Command::new(if program == "core" { core_binary() } else { sidecar_binary() });
    command
        .env_clear()
        .env("METASTORE_DATA_DIR", core.data())
        .env("METASTORE_LISTEN_CLIENT_URLS", core.url())
        .env("METASTORE_SIDECAR_LISTEN", sidecar.address())
        .args(arguments.split(' '));
    let output = adjust(&mut command).output().unwrap();
    names.insert(format!("{line}: exit code {}", output.status.code().unwrap()));
    if let Ok(document) = serde_json::from_slice(&output.stdout) {
        keys(names, &format!("{line}: "), &document);
    }
    if arguments.ends_with("--help") {
        let help = String::from_utf8(output.stdout).unwrap();
        let rows = help.lines().map(str::trim_start).filter(|row| row.starts_with('-'));
        let options = rows.filter_map(|row| row.split([' ', ',']).find(|it| it.starts_with("--")));
        names.extend(options.map(|option| format!("{line}: {option}")));
    }
}

async fn of_route(names: &mut Names, program: &str, address: &str, path: &str) {
    // The sidecar limits how often a client may ask for its page.
    let response = eventually(path, START_LIMIT, async || {
        Some(http::get(address, path).await.unwrap()).filter(|response| response.status != 429)
    })
    .await;
    if response.status == 404 {
        return;
    }
    names.insert(format!("{program} {path}: {}", response.status));
    if let Ok(document) = serde_json::from_str(&response.body) {
        keys(names, &format!("{program} {path}: "), &document);
    }
    for line in response.body.lines() {
        // Each check has a route of its own: `[+]data_corruption ok`.
        if let Some(check) = line.strip_prefix("[+]").and_then(|it| it.split(' ').next()) {
            let path = path.replace("?verbose", &format!("/{check}"));
            let status = http::get(address, &path).await.unwrap().status;
            names.insert(format!("{program} {path}: {status}"));
        } else if path == "/metrics" {
            names.extend(metric(line).map(|name| format!("{program} {path}: {name}")));
        }
    }
}

/// A metric with its type, or with the names of its labels.
fn metric(line: &str) -> Option<String> {
    if let Some(typed) = line.strip_prefix("# TYPE ") {
        return Some(typed.to_owned());
    }
    let (name, labels) = line.split_once('{').filter(|_| !line.starts_with('#'))?;
    let labels = labels.split('"').step_by(2).filter_map(|it| it.strip_suffix('='));
    Some(format!("{name}{{{}}}", labels.collect::<String>()))
}

fn keys(names: &mut Names, path: &str, value: &Value) {
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                names.insert(format!("{path}.{key}"));
                keys(names, &format!("{path}.{key}"), field);
            }
        }
        // A list of slow or failed calls, of clients or of hot keys has items only by chance.
        Value::Array(_)
            if ["slow_calls", "failures", "clients", "long_operations", "hottest_keys"]
                .iter()
                .any(|it| path.ends_with(it)) => {}
        Value::Array(items) => items.iter().for_each(|it| keys(names, &format!("{path}[]"), it)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[tokio::test]
async fn each_released_route_key_metric_and_command_is_there() {
    let today = names().await;
    for release in releases() {
        let released = read(&release.join("names.txt"));
        assert!(released.lines().count() > 300, "{}", release.display());
        let gone: Vec<_> = released.lines().filter(|name| !today.contains(*name)).collect();
        assert!(gone.is_empty(), "{}: {gone:#?}", release.display());
    }
}

#[tokio::test]
#[ignore = "writes names.txt of a release: tests/released/interfaces/README.md"]
async fn record() {
    let file = std::env::var_os("NAMES").expect("NAMES is the file to write");
    let lines: String = names().await.into_iter().map(|name| name + "\n").collect();
    std::fs::write(file, lines).unwrap();
}
