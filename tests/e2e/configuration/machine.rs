//! The sidecar does not start on a machine where core cannot run, unless core runs there.

use std::io::ErrorKind;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use metastore_messages::admin::admin_client::AdminClient;
use metastore_messages::admin::{ConfigureRequest, ObserveRequest};
use metastore_tests::client::Client;
use metastore_tests::client::requests::put;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Sidecar, core_binary, free_port, sidecar_binary};
use metastore_tests::volume::Volume;
use tonic::transport::{Channel, Endpoint};

use crate::{text, validate_as_json, variables_of};

const LIMIT: Duration = Duration::from_secs(20);
/// More than any disk of a test has: a warning, as core starts with it, too.
const QUOTA: (&str, &str) = ("METASTORE_QUOTA_BACKEND_BYTES", "1000000TiB");

const DATA: &str = "METASTORE_DATA_DIR";
/// Ports that no other program on this machine has.
const FREE_PORTS: [(&str, &str); 3] = [
    ("METASTORE_LISTEN_CLIENT_URLS", "http://127.0.0.1:0"),
    ("METASTORE_ADVERTISE_CLIENT_URLS", "http://here.example:1"),
    ("METASTORE_SIDECAR_LISTEN", "127.0.0.1:0"),
];

/// Waits until the sidecar answers its own probe.
async fn up(sidecar: &mut Sidecar) {
    let address = sidecar.address();
    let process = sidecar.process();
    eventually("the sidecar is up", LIMIT, async || {
        let ended = process.has_ended();
        assert!(ended.is_none(), "{ended:?}: {}", process.output());
        let response = metastore_tests::client::http::get(&address, "/sidecar/livez").await.ok()?;
        (response.status == 200).then_some(())
    })
    .await;
}

#[tokio::test]
async fn without_a_core_a_sidecar_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", taken.local_addr().unwrap());
    let variables = [("METASTORE_LISTEN_CLIENT_URLS", url.as_str())];
    let mut sidecar = Sidecar::launch(&dir.path().join("data"), &variables);
    let ended = sidecar.process().ended().await;
    let output = sidecar.process().output();
    assert_eq!(ended.code(), Some(64), "{output}");
    assert!(output.contains("another process has the port"), "{output}");
}

#[tokio::test]
async fn beside_a_core_it_only_warns() {
    let core = Core::start().await;
    let url = core.url();
    let variables = [QUOTA, ("METASTORE_LISTEN_CLIENT_URLS", &url)];
    let mut sidecar = Sidecar::launch(core.data(), &variables);
    up(&mut sidecar).await;
    let output = sidecar.process().output();
    assert!(output.contains("more than the volume has"), "{output}");
    assert!(!output.contains("another process has the port"), "core has it: {output}");

    let data = ("METASTORE_DATA_DIR", text(core.data()));
    let listen = sidecar.address();
    let own = ("METASTORE_SIDECAR_LISTEN", listen.as_str());
    let (code, printed) = validate_as_json(&[], &[&variables[..], &[data, own]].concat());
    assert_eq!((code, &printed["core"]["state"]), (Some(0), &"answers".into()), "{printed}");
    let warned = variables_of(&printed["warnings"]);
    assert!(warned.contains(&QUOTA.0) && !warned.contains(&"METASTORE_LISTEN_CLIENT_URLS"));
    assert!(!warned.contains(&own.0), "a sidecar has it, as it should: {printed}");
}

#[tokio::test]
async fn beside_a_core_that_hangs_it_starts_too() {
    let core = Core::start().await;
    core.pause();
    let url = core.url();
    let mut sidecar =
        Sidecar::launch(core.data(), &[("METASTORE_LISTEN_CLIENT_URLS", url.as_str())]);
    up(&mut sidecar).await;
    core.resume();
}

#[tokio::test]
async fn a_core_that_starts_at_the_same_time_is_waited_for() {
    let mut core = Core::start().await;
    let url = core.url();
    for _ in 0..5 {
        core.kill();
        core.launch_again();
        let mut sidecar =
            Sidecar::launch(core.data(), &[("METASTORE_LISTEN_CLIENT_URLS", url.as_str())]);
        up(&mut sidecar).await;
        core.ready().await;
    }
}

async fn admin(core: &Core) -> AdminClient<Channel> {
    let socket = core.data().join("admin.sock");
    let endpoint = Endpoint::from_shared(format!("unix://{}", text(&socket))).unwrap();
    AdminClient::new(endpoint.connect().await.unwrap())
}

#[tokio::test]
async fn core_reports_its_warnings_and_what_its_disk_can_do() {
    let core =
        Core::start_with(&[("METASTORE_ELECTION_TIMEOUT", "600"), ("ETCD_WAL_DIR", "x")]).await;
    let printed = admin(&core).await.observe(ObserveRequest::default()).await.unwrap().into_inner();
    let warns = |name: &str| printed.warnings.iter().any(|it| it.starts_with(name));
    assert!(warns("METASTORE_ELECTION_TIMEOUT") && warns("ETCD_WAL_DIR"), "{:?}", printed.warnings);
    assert!(printed.disk.unwrap().probed_sync_us > 0);
    let (_, printed) = validate_as_json(&[], &[("METASTORE_DATA_DIR", text(core.data()))]);
    let warned = printed["core"]["warnings"].to_string();
    assert!(warned.contains("METASTORE_ELECTION_TIMEOUT"), "{warned}");
}

#[tokio::test]
async fn a_sidecar_of_another_version_learns_that_it_may_not_know_all_settings() {
    let core = Core::start().await;
    let mut admin = admin(&core).await;
    for (version, is_warned) in [(env!("CARGO_PKG_VERSION"), false), ("0.0.1", true), ("", true)] {
        let sidecar_version = version.to_owned();
        let request = ConfigureRequest { settings: Vec::new(), sidecar_version };
        let printed = admin.configure(request).await.unwrap().into_inner();
        let warnings =
            printed.warnings.iter().filter(|it| it.contains("use images of the same version"));
        assert_eq!(warnings.count(), usize::from(is_warned), "{version:?}: {printed:?}");
    }
}

#[cfg(target_arch = "x86_64")]
#[tokio::test]
async fn core_copies_memory_fast_unless_an_operator_has_tuned_it() {
    const TUNABLES: &str = "GLIBC_TUNABLES";
    let own = "glibc.malloc.check=0";
    for (given, expected) in [(None, "glibc.cpu.x86_rep_movsb_threshold="), (Some(own), own)] {
        let mut core = Core::start_with(&Vec::from_iter(given.map(|it| (TUNABLES, it)))).await;
        let environment = std::fs::read(format!("/proc/{}/environ", core.process().pid())).unwrap();
        let environment = String::from_utf8(environment).unwrap();
        let tuned = environment.split('\0').find_map(|line| line.strip_prefix("GLIBC_TUNABLES="));
        assert!(tuned.unwrap().starts_with(expected), "{tuned:?}");
    }
}

/// As etcd's own tests start a member.
#[tokio::test]
async fn a_member_with_the_values_of_etcds_tests_serves() {
    let core = Core::start_with(&[
        ("METASTORE_QUOTA_BACKEND_BYTES", "53248"),
        ("METASTORE_SNAPSHOT_COUNT", "5"),
        ("METASTORE_SNAPSHOT_CATCHUP_ENTRIES", "0"),
        ("METASTORE_MAX_CONCURRENT_STREAMS", "0"),
        ("METASTORE_FEATURE_GATES", "InitialCorruptCheck=true"),
    ])
    .await;
    let client = Client::new(&core.url());
    client.put(put("a", "1")).await.unwrap();
    let status = client.status(Default::default()).await.unwrap();
    assert_eq!(status.db_size_quota, 53248);
    let refused = client.put(put("large", "x".repeat(60_000))).await.unwrap_err();
    assert!(refused.message().contains("database space exceeded"), "{refused}");
}

/// Monitors divide by this value, or take 0 for etcd's default of 2 GiB.
#[tokio::test]
async fn without_a_quota_the_status_reports_a_negative_one() {
    let core = Core::start_with(&[("METASTORE_QUOTA_BACKEND_BYTES", "-1")]).await;
    assert_eq!(core.client().status(Default::default()).await.unwrap().db_size_quota, -1);
}

#[tokio::test]
async fn a_member_without_an_advertised_url_tells_each_client_the_one_it_used() {
    let port = free_port();
    let any = format!("http://0.0.0.0:{port}");
    let mut core = Core::launch_at(port, &[("METASTORE_LISTEN_CLIENT_URLS", &any)]);
    core.ready().await;
    assert!(core.output().contains("set METASTORE_ADVERTISE_CLIENT_URLS"), "{}", core.output());
    for host in ["127.0.0.1", "localhost"] {
        let url = format!("http://{host}:{port}");
        let list = Client::new(&url).member_list(Default::default()).await.unwrap();
        assert_eq!(list.members[0].client_ur_ls, [url]);
    }
}

#[tokio::test]
async fn core_makes_its_directory_for_itself_and_its_group() {
    let core = Core::start().await;
    let mode = std::fs::metadata(core.data()).unwrap().permissions().mode();
    assert_eq!(mode & 0o007, 0, "{mode:o}");
    assert!(!core.data().join("PROBE").exists());
}

#[tokio::test]
async fn a_directory_that_cannot_be_written_stops_core() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    for data in [file.clone(), file.join("data")] {
        let mut core = Core::launch_on(&data, &[]);
        let ended = core.process().ended().await;
        let output = core.output();
        assert_eq!(ended.code(), Some(74), "{output}");
        assert!(
            output.contains(text(&file))
                && output.contains("METASTORE_DATA_DIR must be a directory"),
            "{output}"
        );
    }
}

#[tokio::test]
async fn a_volume_that_is_mounted_read_only_stops_core() {
    let Some(volume) = Volume::new(64, "a read-only volume") else { return };
    let remount = |options: &str| {
        let path = volume.path();
        let words = ["-o", options, text(&path)];
        assert!(Command::new("mount").args(words).status().unwrap().success(), "{options}");
    };
    remount("remount,ro");
    let data = volume.path().join("data");
    let mut core = Core::launch_on(&data, &[]);
    let ended = core.process().ended().await;
    let output = core.output();
    assert_eq!(ended.code(), Some(74), "{output}");
    assert!(output.contains("must not be mounted read-only"), "{output}");
    remount("remount,rw");
}

#[tokio::test]
async fn what_core_refuses_as_its_directory_validate_refuses_too() {
    let dir = tempfile::tempdir().unwrap();
    let link = dir.path().join("link");
    symlink(dir.path().join("nowhere"), &link).unwrap();
    for (data, reason) in [
        (link.clone(), "/link is not a directory"),
        (link.join("data"), "/link is not a directory"),
        ("/proc".into(), "its file system has no space for files"),
        ("/proc/metastore".into(), "its file system has no space for files"),
    ] {
        let mut core = Core::launch_on(&data, &[]);
        let ended = core.process().ended().await;
        assert!(!ended.success(), "{}: {}", data.display(), core.output());
        let (code, printed) =
            validate_as_json(&[], &[&FREE_PORTS[..], &[(DATA, text(&data))]].concat());
        let errors = printed["errors"].as_array().unwrap();
        assert_eq!((code, errors.len(), &errors[0]["variable"]), (Some(64), 1, &DATA.into()));
        let found = errors[0]["reason"].as_str().unwrap();
        assert!(found.ends_with(reason), "{}: {found}", data.display());
    }
}

#[tokio::test]
async fn validate_refuses_the_data_of_another_program_with_the_words_of_core() {
    for name in ["member", "base"] {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(name)).unwrap();
        let mut core = Core::launch_on(dir.path(), &[]);
        let ended = core.process().ended().await;
        assert_eq!(ended.code(), Some(65), "{}", core.output());
        let data = (DATA, text(dir.path()));
        let (code, printed) = validate_as_json(&[], &[&FREE_PORTS[..], &[data]].concat());
        let errors = printed["errors"].as_array().unwrap();
        assert_eq!((code, errors.len()), (Some(64), 1), "{printed}");
        for part in ["reason", "remedy"] {
            let words = errors[0][part].as_str().unwrap();
            assert!(core.output().contains(words), "{words}: {}", core.output());
        }
    }
}

const NOBODY: u32 = 65534;

/// `validate` by a user that may not use the files of other users. Root may use all, so it becomes
/// another user.
fn validate_as_another(
    original: &Path,
    arguments: &[&str],
    dir: &Path,
    variables: &[(&str, &str)],
) -> (Option<i32>, String) {
    let program = dir.join(original.file_name().unwrap());
    std::fs::copy(original, &program).unwrap();
    let mut command = Command::new(program);
    command.env_clear().arg("validate").args(arguments).envs(variables.iter().copied());
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    let output = loop {
        match command.output() {
            // A process that another test starts at this moment still has the copy open for
            // writing.
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => std::thread::yield_now(),
            done => break done.unwrap(),
        }
    };
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn core_names_a_log_file_that_it_may_not_write_beside_other_errors() {
    let dir = tempfile::tempdir().unwrap();
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(dir.path(), Some(NOBODY), None).unwrap();
    }
    let log = dir.path().join("etcd.log");
    std::fs::write(&log, "").unwrap();
    std::fs::set_permissions(&log, std::fs::Permissions::from_mode(0o444)).unwrap();
    let variables = [
        (DATA, text(dir.path())),
        ("METASTORE_LOG_OUTPUTS", text(&log)),
        ("METASTORE_QUOTA_BACKEND_BYTES", "lots"),
    ];
    let (code, printed) =
        validate_as_another(core_binary().as_ref(), &["--json"], dir.path(), &variables);
    let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
    assert_eq!((code, &printed["valid"]), (Some(64), &false.into()));
    let named = variables_of(&printed["errors"]);
    assert_eq!(named, ["METASTORE_QUOTA_BACKEND_BYTES", "METASTORE_LOG_OUTPUTS"]);
}

#[test]
fn a_socket_that_may_not_be_used_is_no_core() {
    let dir = tempfile::tempdir().unwrap();
    let mode = |path: &Path, mode| {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    };
    mode(dir.path(), 0o777);
    let socket = dir.path().join("admin.sock");
    let _listener = UnixListener::bind(&socket).unwrap();
    mode(&socket, 0);
    let own = [(DATA, "/proc/metastore"), ("METASTORE_ADMIN_SOCKET", text(&socket))];
    let (code, printed) = validate_as_another(
        sidecar_binary().as_ref(),
        &[],
        dir.path(),
        &[&FREE_PORTS[..], &own].concat(),
    );
    assert_eq!(code, Some(64), "{printed}");
    assert!(printed.contains("error: METASTORE_DATA_DIR"), "{printed}");
    assert!(printed.contains("cannot tell whether core runs"), "{printed}");
}
