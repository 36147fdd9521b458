//! A damaged data directory is refused, with the file and the reason, and is never taken for an
//! empty one.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use metastore_messages::etcdserverpb::RangeRequest;
use metastore_messages::mvccpb::KeyValue;
use metastore_tests::client::requests::{everything, put};
use metastore_tests::client::{Client, numbered};
use metastore_tests::member::{Core, copy_directory};
use metastore_tests::seed::seeded;
use rand::Rng;
use tempfile::TempDir;

const VALUES: usize = 500;
const VALUE_BYTES: usize = 100_000;
/// The longest time from reading a damaged block to core's end.
const STOP_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
enum Damage {
    Missing,
    Truncated,
    Flipped,
}

use Damage::{Flipped, Missing, Truncated};

/// A stopped member's directory with table files, closed and open logs, and its content.
struct Template {
    dir: TempDir,
    content: Vec<KeyValue>,
}

impl Template {
    async fn make() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut core = Core::launch_on(&dir.path().join("data"), &[]);
        core.ready().await;
        let client = core.client();
        let mut value = vec![0; VALUE_BYTES];
        let mut rng = seeded();
        for number in 0..VALUES {
            rng.fill_bytes(&mut value);
            client.put(put(numbered("k", number), &value)).await.unwrap();
        }
        let content = read_all(&client).await.unwrap();
        // Damage of the last record is a torn end. The newest file of the log gets one more.
        let newest = || {
            let files = fs::read_dir(dir.path().join("data/log")).unwrap();
            files.map(|file| file_name(&file.unwrap().path())).filter(|name| is_wal(name)).max()
        };
        let mut before = None;
        while before != newest() {
            before = newest();
            for _ in 0..2 {
                client.put(put("last", &value)).await.unwrap();
            }
        }
        core.kill();
        assert_eq!(content.len(), VALUES);
        Self { dir, content }
    }

    /// A copy of the directory, to be damaged.
    fn copy(&self) -> Copy {
        let dir = tempfile::Builder::new().prefix("ms-").tempdir().unwrap();
        copy_directory(&self.dir.path().join("data"), &dir.path().join("data"));
        Copy { dir }
    }
}

struct Copy {
    dir: TempDir,
}

impl Copy {
    fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// The files whose names match, oldest first.
    fn files(&self, part: &str, matches: impl Fn(&str) -> bool) -> Vec<PathBuf> {
        let directory = self.data().join(part);
        let entries = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = entries.filter(|path| matches(&file_name(path))).collect();
        files.sort();
        files
    }
}

fn damage(path: &Path, damage: Damage) {
    if path.is_dir() {
        fs::remove_dir_all(path).unwrap();
        if matches!(damage, Truncated) {
            fs::create_dir(path).unwrap();
        }
        return;
    }
    let mut bytes = fs::read(path).unwrap();
    // A file of the raft log has its records at the beginning. What follows them is not read.
    let middle = if is_of_log(path) { 1000 } else { bytes.len() / 2 };
    match damage {
        Missing => return fs::remove_file(path).unwrap(),
        Truncated => bytes.truncate(middle),
        Flipped => bytes[middle] ^= 0x10,
    }
    fs::write(path, bytes).unwrap();
}

async fn read_all(client: &Client) -> Result<Vec<KeyValue>, tonic::Status> {
    let mut content = Vec::new();
    // In pages, so that a response stays small.
    for page in 0..VALUES.div_ceil(50) {
        let end = numbered("k", (page + 1) * 50);
        let request =
            RangeRequest { key: numbered("k", page * 50), range_end: end, ..everything() };
        content.extend(client.range(request).await?.kvs);
    }
    Ok(content)
}

#[derive(Debug, PartialEq)]
enum Outcome {
    /// Stopped with this code, at the start or at the first read.
    Stopped(Option<i32>),
    /// Serves, and everything is there.
    Whole,
    /// Refuses the read and goes on.
    Refuses,
    /// Serves other data. This must never happen.
    Lost,
}

/// Starts a core on a directory and reads everything if it serves. Returns what it did and printed.
async fn outcome(data: &Path, content: &[KeyValue]) -> (Outcome, String) {
    let mut core = Core::launch_on(data, &[]);
    if let Some(status) = core.settled().await {
        return (Outcome::Stopped(status.code()), core.output());
    }
    let outcome = match read_all(&core.client()).await {
        Ok(read) if read == content => Outcome::Whole,
        Ok(_) => Outcome::Lost,
        Err(_) => {
            let stopped = tokio::time::timeout(STOP_LIMIT, core.process().ended()).await;
            stopped.map_or(Outcome::Refuses, |status| Outcome::Stopped(status.code()))
        }
    };
    (outcome, core.output())
}

/// Damages a file of a copy. Returns `None` if core then does what it must, otherwise a
/// description.
async fn refusal(template: &Template, copy: &Copy, path: &Path, how: Damage) -> Option<String> {
    damage(path, how);
    let (outcome, output) = outcome(&copy.data(), &template.content).await;
    let named = output.lines().any(|line| line.contains("ERROR") && names(line, path));
    if outcome == Outcome::Stopped(Some(65)) && named {
        return None;
    }
    // A crash may leave a manifest that ends early. Core then applies the raft log again, or
    // refuses to start if the log does not reach back far enough.
    if matches!(outcome, Outcome::Whole | Outcome::Stopped(Some(65)))
        && matches!(how, Truncated)
        && file_name(path).starts_with("MANIFEST")
    {
        return None;
    }
    // Without anything behind it, a damaged last record looks like one that a power cut has torn.
    let is_newest = copy.files("log", is_wal).last().is_some_and(|newest| newest == path);
    if is_newest && matches!(how, Truncated) {
        return None;
    }
    // Core can do without the oldest file of the raft log if its entries are in the store's files.
    if outcome == Outcome::Whole && matches!(how, Missing) && is_of_log(path) {
        return None;
    }
    let tail: Vec<_> = output.lines().rev().take(3).collect();
    let part = path.strip_prefix(copy.data()).unwrap().display();
    Some(format!("{part} {how:?}: {outcome:?}, location named: {named}, output: {tail:#?}"))
}

/// Whether an error names the damaged file. For logs and manifests the directory is enough: RocksDB
/// does not always name the file, and a raft log that ends too early has no damaged offset.
fn names(line: &str, path: &Path) -> bool {
    let directory = path.parent().unwrap().display().to_string();
    let is_enough = is_wal(&file_name(path)) || file_name(path).starts_with("MANIFEST");
    line.contains(&file_name(path)) || (is_enough && line.contains(&directory))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap().to_string_lossy().into_owned()
}

fn is_of_log(path: &Path) -> bool {
    path.parent().unwrap().ends_with("log")
}

fn is_wal(name: &str) -> bool {
    name.strip_suffix(".log").is_some_and(|stem| stem.bytes().all(|byte| byte.is_ascii_digit()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_is_refused_and_named() {
    let template = Template::make().await;
    let first = |copy: &Copy, part: &str, matches: &dyn Fn(&str) -> bool| {
        let files = copy.files(part, matches);
        files.first().unwrap_or_else(|| panic!("no such file in {part}")).clone()
    };
    type Choose<'a> = Box<dyn Fn(&Copy) -> PathBuf + 'a>;
    let targets: Vec<Choose<'_>> = vec![
        Box::new(|copy| copy.data().join("IDENTITY")),
        Box::new(|copy| copy.data().join("log")),
        Box::new(|copy| copy.data().join("state")),
        Box::new(|copy| first(copy, "state", &|name| name.ends_with(".sst"))),
        Box::new(|copy| copy.data().join("state").join("CURRENT")),
        Box::new(|copy| first(copy, "state", &|name| name.starts_with("MANIFEST"))),
        Box::new(|copy| first(copy, "log", &is_wal)),
        Box::new(|copy| copy.files("log", is_wal).pop().unwrap()),
    ];
    let mut wrong = Vec::new();
    for choose in &targets {
        for how in [Missing, Truncated, Flipped] {
            let copy = template.copy();
            let path = choose(&copy);
            if path.is_dir() && matches!(how, Flipped) {
                continue;
            }
            wrong.extend(refusal(&template, &copy, &path, how).await);
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undamaged_copy_is_whole() {
    let template = Template::make().await;
    let (outcome, output) = outcome(&template.copy().data(), &template.content).await;
    assert_eq!(outcome, Outcome::Whole, "{output}");
}
