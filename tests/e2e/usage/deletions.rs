//! `undo --list`, from the history, from a snapshot and from the stored log.

use std::process::Command;

use metastore_backups::{now_ms, parse_time, shown_time};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::Client;
use metastore_tests::client::requests::{delete, put};
use metastore_tests::data::Values;
use metastore_tests::eventually::eventually;
use metastore_tests::member::{Core, core_binary};
use serde_json::{Value, json};

use crate::harness::{Backups, LIMIT, run};
use crate::undo::{delete_prefix, undo, undo_with, values};
use crate::undo_check::object;

/// The first revision, the last revision and the number of keys of each burst.
fn bursts(listing: &Value) -> Vec<[i64; 3]> {
    let numbers = |burst: &Value| {
        ["first_revision", "last_revision", "count"].map(|name| burst[name].as_i64().unwrap())
    };
    listing["bursts"].as_array().unwrap().iter().map(numbers).collect()
}

/// Runs the line of a burst with `--apply`, as a shell would.
async fn apply(burst: &Value) {
    let line = burst["command"].as_str().unwrap().strip_prefix("metastore-core ").unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().arg("-c").arg(format!("\"$0\" {line} --apply --wait 0")).arg(core_binary());
    run(shell).await.text();
}

async fn write_others(client: &Client, revisions: usize) {
    for _ in 0..revisions {
        client.set("/other", "v").await;
    }
}

#[tokio::test]
async fn the_history_and_a_snapshot_list_the_same_bursts_whose_lines_bring_the_keys_back() {
    /// More than a page of history, in one revision.
    const MANY: i64 = 9000;
    let core = Core::start().await;
    let client = core.client();
    client.set("/it's/compacted", "v").await;
    delete_prefix(&client, "/it's/").await;
    let compacted = client.revision().await;
    client.compact_to(compacted).await;
    Values::of(8).fill(&client, "/it's/many", 0..MANY as usize, |_| 0).await;
    client.set("/it's/namespace", object(false, 5000)).await;
    client.set("/it's/secret", "v").await;
    let lease = client.granted(600).await;
    client.put(pb::PutRequest { lease, ..put("/it's/event", "v") }).await.unwrap();
    let all = values(&client, "/it's/").await.len();
    delete_prefix(&client, "/it's/many").await;
    let many = client.revision().await;
    write_others(&client, 101).await;
    let marked = client.set("/it's/namespace", object(true, 5000)).await;
    write_others(&client, 101).await;
    for key in ["/it's/event", "/it's/secret", "/it's/namespace"] {
        client.delete(delete(key)).await.unwrap();
    }
    let last = client.revision().await;
    let expected = [[many, many, MANY], [marked, last, 2]];
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), client.snapshot().await.unwrap().concat()).unwrap();

    for source in [String::new(), format!(" --from {}", file.path().display())] {
        let list = async |more: &str| undo(&core, &format!("/it's/ --list{source}{more}")).await;
        let ran = list(" --json").await;
        assert!(ran.stderr.contains("scanning: "), "{ran:?}");
        let listing = ran.json();
        assert_eq!(bursts(&listing), expected, "{source}");
        assert_eq!([&listing["first_revision"], &listing["leased"]], [compacted, 1]);
        assert_eq!(listing["bursts"][1]["keys"], json!(["/it's/namespace", "/it's/secret"]));
        assert_eq!(listing["bursts"][1]["first_time"], Value::Null);
        assert_eq!(list(" --json --include-leased").await.json()["bursts"][1]["count"], 3);
        let earlier = list(&format!(" --json --to-revision {}", marked - 1)).await.json();
        assert_eq!(bursts(&earlier), expected[..1]);
        let text = list(" --limit 1").await.text();
        assert!(text.contains("1 earlier burst not listed") && !text.contains("many"), "{text}");
        assert!(text.contains(&format!("2 keys from revision {marked} to {last}")), "{text}");
    }

    apply(&undo(&core, "/it's/ --list --json").await.json()["bursts"][1]).await;
    assert_eq!(values(&client, "/it's/").await.len(), 2);
    assert_eq!(client.value("/it's/namespace").await, object(false, 5000));
    client.compact_to(client.revision().await).await;
    assert!(undo(&core, "/it's/ --list").await.text().contains("There are none"));
    let from_file = format!("/it's/ --from {}", file.path().display());
    apply(&undo(&core, &format!("{from_file} --list --json")).await.json()["bursts"][0]).await;
    assert_eq!(values(&client, "/it's/").await.len(), all - 1);

    for revision in [compacted - 1, last + 1] {
        let ran = undo(&core, &format!("{from_file} --to-revision {revision}")).await;
        ran.assert_refused(64, &format!("contains the revisions from {compacted} to {last}"));
    }
    let since = "--since 2026-03-01T12:00:00Z";
    for (line, text) in [
        (format!("{from_file} --list {since}"), "records no times"),
        (format!("{from_file} {since}"), "--since requires --list"),
        (format!("/a/ --list {since}"), "name them with --from"),
        ("/a/ --list --to-revision 2".to_owned(), "revision 2 is compacted"),
    ] {
        undo(&core, &line).await.assert_refused(64, text);
    }
    assert_eq!(undo(&core, "/a/ --list --apply").await.code, Some(64));
}

#[tokio::test]
async fn the_running_store_knows_about_how_old_a_delete_is() {
    let began = now_ms();
    let core = Core::start().await;
    let client = core.client();
    client.set("/a/b", "v").await;
    delete_prefix(&client, "/a/").await;
    let listing = undo(&core, "/a/ --list --json").await.json();
    let age_ms = listing["bursts"][0]["age_ms"].as_i64().unwrap();
    assert!((0..=now_ms() - began).contains(&age_ms), "{listing}");
}

#[tokio::test]
async fn the_stored_log_lists_deletes_with_their_times_after_compactions_and_later_backups() {
    let mut core = Core::start().await;
    let backups = Backups::start(&core).await;
    let client = core.client();
    let mut expected = Vec::new();
    let mut times = Vec::new();
    let mut after_backup = String::new();
    for name in ["/a/first", "/a/second"] {
        Values::of(8).fill(&client, name, 0..300, |_| 0).await;
        let began = now_ms();
        delete_prefix(&client, name).await;
        let revision = client.revision().await;
        let ended = now_ms();
        times.push(began..=ended);
        expected.push([revision, revision, 300]);
        client.compact_to(revision).await;
        if after_backup.is_empty() {
            backups.make(&core).await;
            after_backup = shown_time(now_ms());
            let has_paused = async || (now_ms() > ended + 2000).then_some(());
            eventually("the first burst ends", LIMIT, has_paused).await;
        }
    }
    backups.wait_for(client.revision().await).await;

    let settings = backups.settings();
    let text = undo_with(&core, &settings, "/a/ --list").await.text();
    assert!(
        text.contains(&format!("run: metastore-core undo /a/ --from {}/", backups.url)),
        "{text}"
    );
    let since =
        undo_with(&core, &settings, &format!("/a/ --list --json --since {after_backup}")).await;
    assert!(!since.stderr.contains("warning"), "{since:?}");
    assert_eq!(bursts(&since.json()), expected[1..]);

    core.stop().await;
    let listing = undo(&core, &format!("/a/ --list --json --from {}", backups.url)).await.json();
    assert_eq!(bursts(&listing), expected, "no core is required");
    for (burst, possible) in listing["bursts"].as_array().unwrap().iter().zip(times) {
        let time = parse_time(burst["first_time"].as_str().unwrap()).unwrap();
        assert!(possible.contains(&time), "{burst} is not within {possible:?}");
    }
    core.restart().await;
    apply(&listing["bursts"][0]).await;
    assert_eq!(values(&core.client(), "/a/first").await.len(), 300);
}

#[tokio::test]
async fn a_damaged_segment_gives_the_command_for_the_log_before_it() {
    let core = Core::start().await;
    let backups = Backups::start(&core).await;
    let client = core.client();
    client.set("/a/early", "v").await;
    delete_prefix(&client, "/a/").await;
    let early = client.revision().await;
    backups.wait_for(early).await;
    let before = backups.segments();
    backups.wait_for(client.set("/a/lost", "v").await).await;
    let damaged: Vec<_> = backups.segments().difference(&before).cloned().collect();
    client.set("/a/late", "v").await;
    backups.make(&core).await;
    client.delete(delete("/a/late")).await.unwrap();
    let late = client.revision().await;
    backups.wait_for(late).await;
    for segment in damaged {
        std::fs::write(segment, "damaged").unwrap();
    }

    let listing = undo(&core, &format!("/a/ --list --json --from {}", backups.url)).await.json();
    assert_eq!(bursts(&listing), [[late, late, 1]]);
    let warnings = listing["warnings"].to_string();
    let line = warnings.split('`').nth(1).unwrap_or_else(|| panic!("{warnings}"));
    let mut command = Command::new(core_binary());
    command.env_clear().args(line.split(' ').skip(1));
    assert_eq!(bursts(&run(command).await.json()), [[early, early, 1]]);
}
