//! How much the passes of a hub read and ask, and what they deliver.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use metastore_domain::effects::LoggedEvent;
use metastore_domain::kv::footprint::Footprint;
use metastore_domain::{KeyRange, Machine, Mutation, Revision};

use super::*;
use crate::replica::read::event_log::Wanted;
use crate::replica::read::long_events::LongEvents;
use crate::replica::read::reader::Reader;
use crate::store::batch::Batch;
use crate::store::engine::Engine;
use crate::store::engine::memory::MemoryEngine;
use crate::store::state::Applied;
use crate::store::{Store, Thoroughness};

const SMALL: Pass = Pass { events: 10, ..PASS };

fn key(number: i64) -> Bytes {
    number.to_be_bytes().to_vec().into()
}

/// A store in which the change at each position has deleted a key of its own, numbered from 1 on.
fn store_with(positions: impl Iterator<Item = Revision>) -> (WatchHub, Reader) {
    let engine = MemoryEngine::default();
    let mut batch = Batch::default();
    let mut revision = 0;
    for (at, number) in positions.zip(1..) {
        let key = key(number);
        let ended = None;
        let event = LoggedEvent { at, key, is_delete: true, dead_rows: 0, dead_bytes: 0, ended };
        batch.add(&Mutation::LogEvent(event));
        revision = at.main;
    }
    batch.set_state(&Machine { revision, ..Machine::default() }, Applied { index: 1, term: 1 });
    engine.write(&batch).unwrap();
    let status = Arc::new(MemberStatus::new());
    status.make_visible(revision, 0);
    (WatchHub::new(Arc::clone(&status), SMALL), Reader::new(Store::new(Arc::new(engine)), status))
}

fn revisions(count: i64) -> (WatchHub, Reader) {
    store_with((1..=count).map(Revision::start_of))
}

fn watch(hub: &mut WatchHub, stream: usize, number: i64, start: i64) -> WatcherId {
    let range = KeyRange::single(key(number));
    let spec = Spec { range, skip_puts: false, skip_deletes: false, prev_kv: false };
    hub.watch(StreamId(stream), spec, start, Caller::Member)
}

/// A batch without events in memory. With `spilled` it is a large delete of that key.
fn batch(reader: &Reader, revision: i64, spilled: Option<i64>) -> EventBatch {
    let mut footprint = Footprint::default();
    let key = spilled.map(key);
    footprint.add(key.iter().zip(&key));
    let events = Vec::new();
    let hold = reader.hold_events();
    EventBatch { events, entry_bytes: 0, revision, is_spilled: spilled.is_some(), footprint, hold }
}

/// Each watcher with the revision of each event that it gets.
fn delivered(caught: &CaughtUp) -> Vec<(WatcherId, i64)> {
    let mut all = Vec::new();
    for Delivery { watchers, events, .. } in caught.deliveries() {
        all.extend(watchers.iter().flat_map(|id| events.iter().map(|it| (*id, it.at.main))));
    }
    all
}

#[test]
fn watchers_that_resume_during_a_scan_share_the_next_one() {
    let (mut hub, reader) = revisions(1000);
    let mut expected = Vec::new();
    let mut got = Vec::new();
    let mut read = 0;
    // Ten watchers arrive before each of the first 100 passes.
    for pass in 0..300 {
        for number in (1..=1000).rev().skip(10 * pass).take(10) {
            expected.push((watch(&mut hub, pass % 3, number, 1), number));
        }
        let caught = hub.catch_up(&reader, &|_| true).unwrap();
        read += caught.events.len() + caught.skipped;
        got.extend(delivered(&caught));
        if pass == 99 {
            assert_eq!(hub.live_count(StreamId(0)), 10, "the first watchers did not starve");
        }
    }
    got.sort();
    assert_eq!(got, expected);
    assert!(expected.iter().all(|(id, _)| hub.is_live(*id)));
    // Each pass looks at one event more than it takes.
    assert!(read <= 2 * 1100, "{read} events were read");
}

#[test]
fn a_pass_asks_once_for_a_full_stream_and_reads_nothing_for_it() {
    let (mut hub, reader) = revisions(1000);
    for number in 1..=1000 {
        watch(&mut hub, 0, number, number);
    }
    let other = watch(&mut hub, 1, 5, 1);
    let asked = Cell::new(0);
    let ready = |stream| {
        asked.set(asked.get() + 1);
        stream != StreamId(0)
    };
    let caught = hub.catch_up(&reader, &ready).unwrap();
    assert_eq!((asked.get(), caught.events.len()), (2, 1));
    assert_eq!(delivered(&caught), [(other, 5)]);
}

#[test]
fn a_compacted_start_is_reported_during_a_scan() {
    let (mut hub, reader) = revisions(100);
    watch(&mut hub, 0, 100, 50);
    hub.catch_up(&reader, &|_| true).unwrap();
    reader.status.make_visible(100, 20);
    let late = watch(&mut hub, 0, 1, 19);
    assert_eq!(hub.catch_up(&reader, &|_| true).unwrap().compacted, [(late, 20)]);
    assert!(hub.is_scanning());
}

#[test]
fn a_watcher_with_a_future_start_needs_no_pass() {
    let (mut hub, reader) = revisions(10);
    let id = watch(&mut hub, 0, 1, 13);
    for revision in [11, 12] {
        assert!(!hub.is_live(id));
        hub.live_deliveries(&batch(&reader, revision, None));
    }
    assert!(hub.is_live(id) && !hub.take_needs_pass());
}

#[test]
fn a_part_of_a_long_revision_is_read_without_the_rest() {
    let (_hub, reader) = store_with((0..5000).map(|sub| Revision::new(2, sub)));
    let first = Revision::new(2, 3000);
    let last = Revision::new(2, 3001);
    let mut part = LongEvents::new(&reader, 2, None).between(first, last);
    let mut read = 0;
    let events = part.read(256 << 10, &mut |_event| {
        read += 1;
        Wanted::Yes
    });
    assert_eq!((events.unwrap().len(), read, part.has_more()), (2, 3, false));
}

#[test]
fn a_large_delete_makes_only_its_watchers_lag_and_holds_their_events() {
    for is_over in [false, true] {
        let (mut hub, reader) = revisions(10);
        hub.revision = 4;
        let [touched, other] = [5, 9].map(|number| watch(&mut hub, 0, number, 5));
        hub.live_deliveries(&batch(&reader, 5, Some(5)));
        assert!(!hub.is_live(touched) && hub.is_live(other));
        reader.status.make_visible(10, 8);
        if is_over {
            reader.store.reclaim_with_timeout(Duration::ZERO, 8, Thoroughness::Thrifty).unwrap();
            assert_eq!(hub.catch_up(&reader, &|_| true).unwrap().compacted, [(touched, 8)]);
            continue;
        }
        let late = watch(&mut hub, 0, 5, 5);
        assert_eq!(hub.catch_up(&reader, &|_| true).unwrap().compacted, [(late, 8)]);
        assert_eq!(delivered(&hub.catch_up(&reader, &|_| true).unwrap()), [(touched, 5)]);
        assert!(!hub.catch_up(&reader, &|_| true).unwrap().again);
        assert!(hub.holds.covering(5).is_none(), "the hold has ended");
    }
}

#[test]
fn a_batch_can_be_put_off_only_if_all_watchers_are_live_and_watch_other_keys() {
    let (mut hub, reader) = revisions(10);
    let delete_of = |number| {
        let at = Revision::start_of(11);
        let event = Event { at, key: key(number), version: None, previous: None };
        EventBatch { events: vec![event], ..batch(&reader, 11, None) }
    };
    let large_delete = batch(&reader, 11, Some(1));
    assert!(!hub.may_want(&delete_of(1)) && !hub.may_want(&large_delete));
    let live = watch(&mut hub, 0, 1, 11);
    assert!(hub.may_want(&delete_of(1)) && hub.may_want(&large_delete));
    assert!(!hub.may_want(&delete_of(2)));
    for (start, name) in [(5, "lagging"), (20, "early")] {
        let other = watch(&mut hub, 0, 3, start);
        assert!(hub.may_want(&delete_of(3)), "{name}");
        hub.cancel(other);
        assert!(!hub.may_want(&delete_of(3)), "{name}");
    }
    hub.make_lag(live, 5);
    assert!(hub.may_want(&delete_of(1)));
}
