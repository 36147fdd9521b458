//! Other projects' servers: versitygw, which checks signatures as S3 does, and stand-ins for the
//! stores of Azure and Google.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::prelude::{BASE64_STANDARD, Engine};
use metastore_backups::{
    Archive, BackupName, Entry, Id, Identities, Location, Manifest, Recipients, Repository,
    Restore, Retention, Retry, Segment, StoredFile, Target, Until, Upload, now_ms, shown_time,
};
use metastore_tests::checkout;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, Process, core_binary, free_port};
use metastore_tests::skip::skip;
use tempfile::TempDir;

use super::remote::{ACCESS_KEY, Remote, SECRET_KEY};
use crate::harness::{Bucket, Contents, LIMIT, back_up, files_below, run, temporary, text};

const HOUR_MS: i64 = 3_600_000;
/// Nine days, so that the log of the first one expires.
const HOURS: usize = 9 * 24;
const DEFAULT: Retention = Retention {
    hourly: 24,
    daily: 7,
    weekly: 4,
    log: Duration::from_secs(168 * 3600),
    interval: Duration::from_secs(3600),
};

pub(super) struct Server {
    pub address: String,
    /// Has the folder `data/bucket`.
    directory: TempDir,
    _process: Process,
}

impl Server {
    /// `tool` is a script in `tests/tools` with its arguments. `line` has the server's arguments,
    /// with `PORT` and `DATA` in place of their values.
    async fn start(
        tool: &[&str],
        program: &str,
        line: &str,
        variables: &[(&str, &str)],
    ) -> Option<Self> {
        let script = checkout::path("tests/tools").join(tool[0]);
        let built =
            Command::new(script).args(&tool[1..]).stderr(Stdio::inherit()).output().unwrap();
        if built.status.code() == Some(3) {
            skip(&format!("{program} needs Go or npm"));
            return None;
        }
        assert!(built.status.success(), "{program} cannot be built");
        let program = PathBuf::from(String::from_utf8(built.stdout).unwrap().trim()).join(program);
        let directory = temporary();
        let port = free_port().to_string();
        let data = directory.path().join("data");
        std::fs::create_dir_all(data.join("bucket")).unwrap();
        let line = line.replace("PORT", &port).replace("DATA", text(&data));
        let arguments: Vec<_> = line.split(' ').collect();
        let variables: Vec<_> = variables.iter().map(|(a, b)| ((*a).into(), (*b).into())).collect();
        let output = directory.path().join("output");
        let mut process = Process::start_with(&program, &arguments, &output, &variables);
        let address = format!("127.0.0.1:{port}");
        eventually("the server listens", LIMIT, async || {
            assert!(process.has_ended().is_none(), "{}", process.output());
            TcpStream::connect(&address).ok()
        })
        .await;
        Some(Self { address, directory, _process: process })
    }

    pub(super) async fn s3() -> Option<Self> {
        let line = format!("-p 127.0.0.1:PORT -a {ACCESS_KEY} -s {SECRET_KEY} -q posix DATA");
        Self::start(&["build", "versitygw"], "versitygw", &line, &[]).await
    }
}

/// A backup of several pieces, the log, retention, a proof and a restore, by the real programs.
#[expect(clippy::cognitive_complexity, reason = "a straight story: each await counts")]
async fn round_trip(remote: &Remote) {
    let core = Core::start().await;
    for number in 0..10 {
        let value: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
        core.client().set(&format!("large{number}"), value).await;
    }
    let often = [("METASTORE_BACKUP_INTERVAL", "5s"), ("METASTORE_BACKUP_KEEP_LOG", "0")];
    let mut sidecar = remote.sidecar(&core, &often).await;
    remote.has(11).await;
    let first = remote.catalog().await.backups()[0];
    remote
        .wait_until("retention deletes", |it| it.backups().first().is_some_and(|it| *it != first))
        .await;
    sidecar.process().stop().await;
    let mut sidecar = remote.sidecar(&core, &[]).await;
    for value in ["in one segment", "in the next"] {
        remote.has(core.client().set("key", value).await).await;
    }
    sidecar.process().stop().await;
    let scratch = temporary();
    let verify = ["verify", "--scratch", text(scratch.path())];
    run(&core_binary(), &verify, &remote.variables(&[])).await.succeeded();
    assert!(!remote.command(&core, &["backups"]).await.succeeded().contains("never"));
    let restored = remote.restore(&[]).await;
    assert!(Contents::of(&restored.core.client()).await == Contents::of(&core.client()).await);
}

#[tokio::test]
#[ignore = "builds versitygw: make test-backups"]
async fn a_strict_s3_server_takes_a_backup_and_refuses_a_wrong_key() {
    let Some(server) = Server::s3().await else { return };
    round_trip(&Remote::s3(&server.address, &[])).await;
    let wrong = Remote::s3(&server.address, &[("AWS_SECRET_ACCESS_KEY", "a-wrong-key")]);
    let ran = wrong.command(&Core::start().await, &["backup"]).await;
    ran.assert_refused(69, &["403 Forbidden (SignatureDoesNotMatch)"]);
    assert!(!ran.output.contains(ACCESS_KEY) && !ran.output.contains("a-wrong-key"));
}

#[tokio::test]
#[ignore = "installs Azurite: make test-backups"]
async fn a_stand_in_for_azure_takes_a_backup() {
    let key = BASE64_STANDARD.encode(SECRET_KEY);
    let line = "--blobHost 127.0.0.1 --blobPort PORT --location DATA --silent --disableTelemetry \
        --skipApiVersionCheck";
    let account = [("AZURITE_ACCOUNTS", &*format!("test:{key}"))];
    let Some(server) = Server::start(&["azurite"], "azurite-blob", line, &account).await else {
        return;
    };
    create_container(&server.address);
    let variables = [
        ("AZURE_STORAGE_ACCOUNT_NAME", "test"),
        ("AZURE_STORAGE_ACCOUNT_KEY", &key),
        ("AZURE_STORAGE_ENDPOINT", &format!("http://{}/test", server.address)),
        ("AZURE_ALLOW_HTTP", "true"),
    ];
    round_trip(&Remote::new("az://bucket/some/prefix", &variables)).await;
}

fn create_container(address: &str) {
    let headers = "x-ms-date:Sun, 01 Mar 2026 12:00:00 GMT\nx-ms-version:2023-11-03\n";
    let signed = format!("PUT{}{headers}/test/test/bucket\nrestype:container", "\n".repeat(12));
    let key = hmac::Key::new(hmac::HMAC_SHA256, SECRET_KEY.as_bytes());
    let signature = BASE64_STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
    let request = format!(
        "PUT /test/bucket?restype=container HTTP/1.1\nHost: {address}\n{headers}\
        Authorization: SharedKey test:{signature}\nContent-Length: 0\nConnection: close\n\n"
    );
    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    stream.write_all(request.replace('\n', "\r\n").as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
}

#[tokio::test]
#[ignore = "builds fake-gcs-server: make test-backups"]
async fn a_stand_in_for_google_takes_a_backup() {
    let relay = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = relay.local_addr().unwrap();
    let line = format!(
        "-scheme http -host 127.0.0.1 -port PORT -public-host {address} -backend memory -data DATA \
        -log-level error"
    );
    let tool = ["build", "fake-gcs-server"];
    let Some(server) = Server::start(&tool, tool[1], &line, &[]).await else { return };
    let target = server.address.clone();
    std::thread::spawn(move || {
        for stream in relay.incoming().flatten() {
            let target = target.clone();
            std::thread::spawn(move || relay_to_google(&stream, &target));
        }
    });
    let account = serde_json::json!({
        "gcs_base_url": format!("http://{address}"),
        "disable_oauth": true,
        "client_email": "",
        "private_key": "",
        "private_key_id": "",
    });
    let variables = [("GOOGLE_SERVICE_ACCOUNT_KEY", &*account.to_string())];
    round_trip(&Remote::new("gs://bucket/some/prefix", &variables)).await;
}

/// fake-gcs-server has the PUT of the XML API only in the form for signed URLs, and without an
/// ETag. This adds both to one request, and changes nothing else.
fn relay_to_google(mut client: &TcpStream, target: &str) -> std::io::Result<()> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().unwrap());
    let is_put = head.starts_with("PUT");
    let query = if is_put { "?X-Goog-Algorithm=none" } else { "" };
    let head =
        head.replacen(" HTTP/1.1\r\n", &format!("{query} HTTP/1.1\r\nConnection: close\r\n"), 1);
    let mut server = TcpStream::connect(target)?;
    server.write_all(head.as_bytes())?;
    std::io::copy(&mut reader.take(length), &mut server)?;
    let mut response = BufReader::new(server);
    let mut status = String::new();
    response.read_line(&mut status)?;
    client.write_all((status + if is_put { "ETag: \"1\"\r\n" } else { "" }).as_bytes())?;
    std::io::copy(&mut response, &mut client).map(drop)
}

/// A server refuses signatures of a made-up time. So the programs back up to a directory, and the
/// test uploads those backups and their log hour by hour, with the sidecar's library.
#[tokio::test]
#[ignore = "builds versitygw, and restores 40 times: make test-backups"]
async fn after_nine_days_retention_has_left_what_it_says_and_each_backup_restores() {
    let Some(server) = Server::s3().await else { return };
    let remote = Remote::s3(&server.address, &[]);
    let bucket = Bucket::new();
    let core = Core::start().await;
    let sidecar = bucket.sidecar(&core, &[]).await;
    bucket.has(1).await;
    for hour in 1..=HOURS {
        core.client().set("hour", hour.to_string()).await;
        back_up(&bucket, &core, &sidecar, &[]).await;
    }
    bucket.has(core.client().set("after", "the last backup").await).await;
    drop(sidecar);
    // The last backup is half an hour old.
    let start_ms = now_ms() - HOURS as i64 * HOUR_MS - HOUR_MS / 2;
    let local = Location::parse(&bucket.url).unwrap();
    let repository = remote.repository();
    let named = tokio::task::spawn_blocking(move || {
        let from = Repository::open(&local).unwrap().only_archive().unwrap();
        upload_hourly(&from, &repository.archive(from.cluster_id()), start_ms)
    });
    let named = named.await.unwrap();

    // The base of the log, the ends of the days after it, and 24 hours.
    let ends_a_day = |hour: &i64| (start_ms / HOUR_MS + hour) % 24 == 23;
    let catalog = remote.catalog().await;
    let hours: Vec<_> =
        catalog.backups().iter().map(|it| (it.unix_ms - start_ms) / HOUR_MS).collect();
    let expected: Vec<_> = (49..193).filter(ends_a_day).chain(193..=216).collect();
    let (older, recent) = hours.split_at(hours.len() - expected.len());
    assert_eq!(
        (recent, older.last(), catalog.segments().count()),
        (&*expected, Some(&48), HOURS - 48)
    );
    let files = files_below(&server.directory.path().join("data"));
    let pieces = files.iter().filter(|it| text(it).contains("/files/"));
    let pieces: BTreeSet<_> =
        pieces.map(|it| it.file_name().unwrap().to_str().unwrap().to_owned()).collect();
    assert_eq!(pieces, named);
    for hour in expected.into_iter().chain([48, 60, 100, 192]) {
        let restored = remote.restore(&["--to-time", &shown_time(start_ms + hour * HOUR_MS)]).await;
        assert_eq!(restored.core.client().value("hour").await, hour.to_string());
    }
}

/// What a restore passes to its target.
#[derive(Default)]
struct Download {
    /// The index of a backup that counts as damaged.
    refused: Option<u64>,
    files: BTreeMap<String, Vec<u8>>,
    entries: Vec<Entry>,
}

impl Download {
    /// Of the revision of a backup: its files, or `by_log` the entries since the backup before it.
    fn of(archive: &Archive, name: &BackupName, by_log: bool) -> Self {
        let mut download = Self { refused: by_log.then_some(name.index), ..Self::default() };
        let identities = &Identities::default();
        let until = Until::Revision(name.revision);
        let retry = &Retry::new(archive.location(), archive.clocks(), &|_| {});
        let command = &|_: &str, _| String::new();
        Restore {
            since_ms: Restore::SHORTEST_LOG,
            archive,
            identities,
            until,
            may_replace_damaged: true,
            holder: Some(Id(1)),
            retry,
            command,
        }
        .run(&mut download)
        .unwrap();
        download
    }
}

impl Target for Download {
    fn begin(&mut self, manifest: &Manifest) -> metastore_backups::Result<()> {
        match self.refused == Some(manifest.name.index) {
            true => {
                Err(metastore_backups::Error::new(metastore_backups::ErrorKind::Damaged, "refused"))
            }
            false => Ok(()),
        }
    }

    fn write(&mut self, file: &StoredFile, piece: &[u8]) -> metastore_backups::Result<()> {
        self.files.entry(file.name.clone()).or_default().extend(piece);
        Ok(())
    }

    fn open(&mut self, _: &Manifest) -> metastore_backups::Result<()> {
        Ok(())
    }

    fn apply(&mut self, entries: &[Entry], last_revision: i64) -> metastore_backups::Result<i64> {
        self.entries.extend(entries.iter().filter(|it| it.revision <= last_revision).cloned());
        Ok(self.entries.last().map_or(0, |it| it.revision))
    }
}

/// Returns the pieces that the remaining manifests name.
fn upload_hourly(from: &Archive, to: &Archive, start_ms: i64) -> BTreeSet<String> {
    let catalog = from.catalog().unwrap();
    let plain = Recipients::default();
    let first = from.manifest(&catalog.backups()[0]).unwrap();
    let mut log = Vec::new();
    for name in &catalog.backups()[1..] {
        log.extend(Download::of(from, name, true).entries);
    }
    let mut follows = first.position();
    assert_eq!(catalog.backups().len(), HOURS + 1);
    for (name, hour) in catalog.backups().iter().zip(0..) {
        let manifest = from.manifest(name).unwrap();
        let unix_ms = start_ms + hour * HOUR_MS;
        let entries = log.extract_if(.., |entry| entry.index <= name.index);
        let entries: Vec<_> = entries.map(|entry| Entry { unix_ms, ..entry }).collect();
        if let Some(last) = entries.last().map(Entry::position) {
            let segment = Segment {
                number: u32::try_from(hour).unwrap(),
                timeline: name.timeline,
                follows,
                entries,
                ..Segment::default()
            };
            to.put_segment(segment, &plain).unwrap();
            follows = last;
        }
        let files = Download::of(from, name, false).files;
        let mut upload = Upload::begin(to, &plain, Id(1)).unwrap();
        for it in &manifest.files {
            if !upload.reuse(&it.name, it.bytes, &it.end_hash) {
                upload.add(&it.name, it.bytes, &it.end_hash, &mut &*files[&it.name]).unwrap();
            }
        }
        upload.finish(Manifest { name: BackupName { unix_ms, ..*name }, ..manifest }).unwrap();
    }
    to.prune(&DEFAULT, Id(1), || false).unwrap().unwrap();
    let files =
        to.backups().unwrap().into_iter().flat_map(|name| to.manifest(&name).unwrap().files);
    files.flat_map(|file| file.pieces).collect()
}
