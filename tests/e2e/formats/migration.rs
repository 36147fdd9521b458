//! What happens to a directory of storage format 1 when its migration does not run to the end.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use metastore_tests::filler;
use metastore_tests::member::{Core, START_LIMIT};
use metastore_tests::rounds::rounds;
use metastore_tests::seed::seeded;
use metastore_tests::volume::Volume;
use rand::RngExt;
use rand::rngs::StdRng;

use crate::kept::{Release, format_of, temporary};
use crate::responses::assert_responses;

const DAMAGED: i32 = 65;
const DISK_FAILED: i32 = 74;

fn release() -> Release {
    Release::of("e057ca8")
}

/// The checksum of each file that the old release reads. If they are unchanged, it opens them.
fn old_files(data: &Path) -> BTreeMap<PathBuf, u32> {
    let parts = ["log", "state"].into_iter().filter_map(|part| fs::read_dir(data.join(part)).ok());
    let files = parts.flatten().map(|entry| entry.unwrap().path()).chain([data.join("IDENTITY")]);
    files.map(|path| (path.clone(), crc32c::crc32c(&fs::read(path).unwrap()))).collect()
}

async fn assert_migrates(data: &Path) {
    let mut core = Core::launch_on(data, &[]);
    core.ready().await;
    assert_responses(&core, &release().responses("single")).await;
    // A kill before the very last step leaves an empty directory.
    assert_eq!(fs::read_dir(data.join("migration")).into_iter().flatten().count(), 0);
}

/// Returns the output of a start that ends with this code, and changes no old file.
async fn refusal(data: &Path, variables: &[(&str, &str)], code: i32) -> String {
    let before = old_files(data);
    let mut core = Core::launch_on(data, variables);
    let ended = core.settled().await;
    assert_eq!(ended.and_then(|status| status.code()), Some(code), "{}", core.output());
    assert_eq!(old_files(data), before);
    assert!(!data.join("migration").exists());
    core.output()
}

/// Polls without a pause: the last steps of a migration take a few milliseconds.
fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let deadline = Instant::now() + START_LIMIT;
    while !is_so() {
        assert!(Instant::now() < deadline, "not within {START_LIMIT:?}: {what}");
        std::thread::sleep(Duration::from_micros(100));
    }
}

/// Starts core, and returns at a random moment of its migration. `copying` is how long that takes
/// until the new files are complete.
fn launch_until_a_random_moment(data: &Path, copying: Duration, random: &mut StdRng) -> Core {
    let core = Core::launch_on(data, &[]);
    let has = |name: &str| data.join(name).exists() || format_of(data) > 1;
    wait_until("the migration begins", || has("migration"));
    if random.random_bool(0.5) {
        std::thread::sleep(copying.mul_f64(random.random()));
    } else {
        wait_until("the new files are complete", || has("migration/COMPLETE"));
        let longest_us = 1 << random.random_range(8..15);
        std::thread::sleep(Duration::from_micros(random.random_range(0..longest_us)));
    }
    core
}

fn time_of_copying() -> Duration {
    let data = release().unpacked("single");
    let _core = Core::launch_on(data.path(), &[]);
    let data = data.path();
    wait_until("the migration begins", || data.join("migration").exists() || format_of(data) > 1);
    let began = Instant::now();
    wait_until("the data is migrated", || format_of(data) > 1);
    began.elapsed()
}

/// `interrupt` ends core. A round counts if the migration was unfinished then.
async fn interrupted_migrations(data: &Path, interrupt: impl Fn(Core)) {
    let mut random = seeded();
    let copying = time_of_copying();
    let rounds = rounds(3);
    let mut early = 0;
    let mut late = 0;
    for attempt in 0..20 * rounds {
        release().unpack(["single", "replay"][attempt % 2], data);
        rustix::fs::syncfs(fs::File::open(data).unwrap()).unwrap();
        let before = old_files(data);
        interrupt(launch_until_a_random_moment(data, copying, &mut random));
        if format_of(data) == 1 {
            assert_eq!(old_files(data), before);
            early += 1;
        } else if data.join("migration").exists() {
            late += 1;
        }
        assert_migrates(data).await;
        fs::remove_dir_all(data).unwrap();
        if early + late == rounds {
            eprintln!("interrupted {early} times before the new IDENTITY, {late} times after it");
            return;
        }
    }
    panic!("only {} of {rounds} migrations were interrupted", early + late);
}

#[tokio::test]
async fn a_kill_during_a_migration_loses_nothing() {
    interrupted_migrations(&temporary().path().join("data"), |mut core| core.kill()).await;
}

#[tokio::test]
async fn a_power_cut_during_a_migration_loses_nothing() {
    let Some(volume) = Volume::new(512, "power cuts during a migration") else { return };
    let cut = |mut core: Core| {
        volume.cut_power();
        core.kill();
        volume.remount();
    };
    interrupted_migrations(&volume.path().join("data"), cut).await;
}

/// Random kills seldom hit each of these short steps, so the test makes what they leave.
#[tokio::test]
async fn a_start_goes_on_after_each_step_of_the_change_of_directories() {
    for done in 0..=5 {
        let data = release().unpacked("single");
        let old = release().unpacked("single");
        let data = data.path();
        let new = data.join("migration");
        // A start compresses the log only after these steps.
        let mut core = Core::launch_on(data, &[("METASTORE_RAFT_LOG_COMPRESSION", "none")]);
        core.ready().await;
        core.kill();
        fs::create_dir(&new).unwrap();
        fs::write(new.join("COMPLETE"), "").unwrap();
        // Of each part: the old one is partly deleted, it is deleted, the new one has its name.
        for (part, first_step) in [("log", 0), ("state", 3)] {
            if done < first_step + 2 {
                fs::rename(data.join(part), new.join(part)).unwrap();
            }
            if done <= first_step {
                fs::rename(old.path().join(part), data.join(part)).unwrap();
            }
            if done == first_step {
                fs::remove_file(data.join(part).join("CURRENT")).unwrap();
            }
        }
        assert_migrates(data).await;
    }
}

#[tokio::test]
async fn files_of_an_interrupted_migration_never_replace_the_data() {
    let data = release().unpacked("single");
    let data = data.path();
    let new = data.join("migration");
    // The old release may have run since they were complete.
    fs::create_dir_all(new.join("state")).unwrap();
    fs::write(new.join("COMPLETE"), "").unwrap();
    assert_migrates(data).await;
    // An operator may have put data of the new format beside incomplete ones.
    fs::create_dir_all(new.join("state")).unwrap();
    let mut core = Core::launch_on(data, &[]);
    core.ready().await;
    assert_responses(&core, &release().responses("single")).await;
}

#[tokio::test]
async fn a_migration_does_not_take_an_operators_directory() {
    let data = release().unpacked("single");
    let data = data.path();
    let notes = data.join("migration/notes");
    fs::create_dir(data.join("migration")).unwrap();
    fs::write(&notes, "kept").unwrap();
    let mut core = Core::launch_on(data, &[]);
    assert_eq!(core.settled().await.and_then(|it| it.code()), Some(65), "{}", core.output());
    assert_eq!(fs::read_to_string(notes).unwrap(), "kept");
    fs::rename(data.join("migration"), data.join("renamed")).unwrap();
    assert_migrates(data).await;
}

/// The numbers before `MiB`.
fn mebibytes(output: &str) -> Vec<u64> {
    let line = output.lines().rfind(|line| line.contains("the data is unchanged")).expect(output);
    line.split(" MiB").filter_map(|before| before.rsplit(' ').next()?.parse().ok()).collect()
}

#[tokio::test]
async fn a_disk_without_the_space_is_refused_with_both_numbers() {
    let Some(volume) = Volume::new(256, "a migration on a full disk") else { return };
    let data = volume.path().join("data");
    release().unpack("single", &data);
    rustix::fs::syncfs(fs::File::open(&data).unwrap()).unwrap();
    filler::fill_at_once(&volume.path(), 4 << 20);
    let output = refusal(&data, &[], DISK_FAILED).await;
    let [needed, free] = mebibytes(&output)[..] else { panic!("{output}") };
    assert!((3..=5).contains(&free) && needed > free, "{output}");

    // The space that the error asks for is enough.
    filler::fill_at_once(&volume.path(), needed << 20);
    let core = Core::launch_on(&data, &[]);
    wait_until("the data is migrated", || format_of(&data) > 1);
    drop(core);
    filler::free(&volume.path());
    assert_migrates(&data).await;
}

#[tokio::test]
async fn a_disk_that_becomes_full_during_the_copy_loses_nothing() {
    let Some(volume) = Volume::new(256, "a disk that fills during a migration") else { return };
    let data = volume.path().join("data");
    let before = loop {
        release().unpack("single", &data);
        let before = old_files(&data);
        let mut core = Core::launch_on(&data, &[]);
        wait_until("the migration begins", || {
            data.join("migration").exists() || format_of(&data) > 1
        });
        core.pause();
        // On a busy machine the pause may come too late.
        if format_of(&data) > 1 || data.join("migration/COMPLETE").exists() {
            core.kill();
            fs::remove_dir_all(&data).unwrap();
            continue;
        }
        filler::fill_slowly(&volume.path(), u64::MAX).join().unwrap();
        core.resume();
        assert_eq!(core.process().ended().await.code(), Some(DISK_FAILED), "{}", core.output());
        assert_eq!(mebibytes(&core.output()).len(), 2, "{}", core.output());
        break before;
    };
    assert_eq!(old_files(&data), before);
    assert!(!data.join("migration").exists());
    filler::free(&volume.path());
    assert_migrates(&data).await;
}

#[tokio::test]
async fn a_migration_stays_inside_the_members_share_of_the_volume() {
    let data = release().unpacked("single");
    let share = [("METASTORE_DISK_CAPACITY_BYTES", "24MiB")];
    let output = refusal(data.path(), &share, DISK_FAILED).await;
    let [needed, free] = mebibytes(&output)[..] else { panic!("{output}") };
    assert!(free < 24 && needed > free, "{output}");
}

/// Damages the directory `state` or `log`.
type Damage<'d> = &'d dyn Fn(&Path);

/// The largest file of a part with this extension.
fn largest(part: &Path, extension: &str) -> PathBuf {
    let files = fs::read_dir(part).unwrap().map(|entry| entry.unwrap().path());
    let files = files.filter(|path| path.extension().is_some_and(|found| found == extension));
    files.max_by_key(|path| path.metadata().unwrap().len()).unwrap()
}

fn flip_a_bit(path: PathBuf) {
    let mut bytes = fs::read(&path).unwrap();
    let index = bytes.len() / 3;
    bytes[index] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[tokio::test]
async fn damaged_old_data_is_named_and_left_as_it_is() {
    let remove = |path| fs::remove_file(path).unwrap();
    let damages: [(&str, Damage<'_>); 8] = [
        ("state", &|part| flip_a_bit(largest(part, "sst"))),
        ("state", &|part| flip_a_bit(largest(part, "log"))),
        ("state", &|part| remove(largest(part, "sst"))),
        ("state", &|part| remove(part.join("CURRENT"))),
        ("state", &|part| fs::remove_dir_all(part).unwrap()),
        ("log", &|part| flip_a_bit(largest(part, "log"))),
        ("log", &|part| remove(largest(part, "log"))),
        ("log", &|part| fs::remove_dir_all(part).unwrap()),
    ];
    for (number, (part, damage)) in damages.into_iter().enumerate() {
        eprintln!("damage {number}");
        let data = release().unpacked("single");
        let part = data.path().join(part);
        damage(&part);
        let output = refusal(data.path(), &[], DAMAGED).await;
        assert!(
            output.contains(part.to_str().unwrap()) && output.contains("Damaged data"),
            "{output}"
        );
    }
}
