//! Volumes that start at another site never dial the original pods.

use std::fs;

use super::stateful_set::StatefulSet;
use crate::harness::tripwire::Tripwire;

/// The volumes of three pods, with the file of addresses that an earlier release has left.
/// Tripwires take the place of the original pods.
async fn copies() -> (StatefulSet, [Tripwire; 3]) {
    let mut set = StatefulSet::install(3).await;
    let ids = set.settled(3).await;
    set.pods.clear();
    let lines: Vec<_> = (1..).zip(ids).map(|(at, id)| format!("{id:x} 127.0.30.{at}\n")).collect();
    for ordinal in 0..3 {
        fs::write(set.volume(ordinal).join("ADDRESSES"), lines.concat()).unwrap();
    }
    let originals = [1, 2, 3].map(|at| Tripwire::at(&format!("127.0.30.{at}:{}", set.port)));
    (set, originals)
}

/// Each copy waits for a leader or gets one before the next has a name.
async fn start_one_by_one(set: &mut StatefulSet) {
    for ordinal in 0..3 {
        let address = format!("127.0.31.{}", ordinal + 1);
        fs::write(set.record(ordinal), &address).unwrap();
        set.start_at(ordinal, &address);
        set.logs(ordinal, "ready to serve client requests").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_with_the_same_names_do_not_dial_the_old_addresses() {
    let (mut set, originals) = copies().await;
    // One name leads to a copy that does not run yet, and one does not resolve.
    fs::write(set.record(1), "127.0.31.2").unwrap();
    fs::remove_file(set.record(2)).unwrap();
    start_one_by_one(&mut set).await;
    set.settled(3).await;
    originals.iter().for_each(Tripwire::assert_untouched);
    assert!(!set.volume(0).join("ADDRESSES").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_in_another_namespace_do_not_dial_the_stored_names() {
    let (mut set, originals) = copies().await;
    set.namespace = "rehearsal";
    start_one_by_one(&mut set).await;
    originals.iter().for_each(Tripwire::assert_untouched);
    set.settled(3).await;
    originals.iter().for_each(Tripwire::assert_untouched);
}
