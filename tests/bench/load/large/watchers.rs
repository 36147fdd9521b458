//! A watcher of one kind, with previous values, which verifies that no event is missing.

use std::cell::RefCell;

use super::fields::{self, field, fields};
use super::objects::{number_of, stamp_of};
use super::writes::{Link, Resource};
use crate::{Failure, watch_stream};

/// The two encoded `KeyValue`s of an event.
pub(super) struct Update<'r> {
    pub(super) pair: &'r [u8],
    pub(super) previous: &'r [u8],
}

/// The events of a `WatchResponse`. A cancellation is a failure.
pub(super) fn updates(response: &[u8]) -> Result<impl Iterator<Item = Update<'_>>, Failure> {
    if field(response, 4).number != 0 {
        let is_compacted = field(response, 5).number != 0;
        let reason = String::from_utf8_lossy(field(response, 6).bytes);
        let reason = if is_compacted { "compacted" } else { &reason };
        return Err(format!("canceled: {reason}").into());
    }
    let events = fields(response).filter(|field| field.tag == 11).map(|event| event.bytes);
    Ok(events.map(|event| Update { pair: field(event, 2).bytes, previous: field(event, 3).bytes }))
}

pub(super) struct Watcher {
    /// The mod revision of each object, as the events have told it.
    seen: RefCell<Vec<u64>>,
}

impl Watcher {
    pub(super) fn new(revisions: Vec<u64>) -> Self {
        Self { seen: revisions.into() }
    }

    /// Passes the stamp of each event's value to `take`, until the watch fails.
    pub(super) async fn watch(
        &self,
        resource: &Resource,
        server: u64,
        mut take: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let Link { connection, options, .. } = resource.link(server);
        let (_requests, mut messages) = watch_stream::open(
            connection,
            options,
            resource.kind.range(),
            resource.start_revision + 1,
        )
        .await?;
        while messages.next(|response| self.read(response, &mut take)).await? {}
        Err("the server has ended the stream".into())
    }

    /// Reads a `WatchResponse`. Each event must continue from the last one of its object.
    fn read(&self, response: &[u8], take: &mut impl FnMut(u64)) -> Result<(), Failure> {
        let mut seen = self.seen.borrow_mut();
        for Update { pair, previous } in updates(response)? {
            let last = seen.get_mut(number_of(fields::key(pair))?).ok_or("an unknown object")?;
            if field(previous, 5).bytes.is_empty() {
                return Err("an event has no previous value".into());
            }
            if fields::mod_revision(previous) != *last {
                return Err("an event is missing or repeated".into());
            }
            *last = fields::mod_revision(pair);
            take(stamp_of(field(pair, 5).bytes).ok_or("an event has no value")?);
        }
        Ok(())
    }

    /// Whether the events of all acknowledged writes have come.
    pub(super) fn has_seen(&self, acknowledged: &[u64]) -> bool {
        self.seen.borrow().iter().zip(acknowledged).all(|(seen, written)| seen >= written)
    }
}

#[cfg(test)]
mod tests {
    use metastore_messages::etcdserverpb::WatchResponse;
    use metastore_messages::mvccpb::{Event, KeyValue};
    use prost::Message;

    use super::*;
    use crate::large::objects::Kind;

    fn update(watcher: &Watcher, from: i64, to: i64) -> Result<(), Failure> {
        let pair = |mod_revision| {
            let key = Kind::Pod.key(0);
            let value = vec![1; 20].into();
            Some(KeyValue { key, value, mod_revision, ..KeyValue::default() })
        };
        let events = vec![Event { kv: pair(to), prev_kv: pair(from), ..Event::default() }];
        let response = WatchResponse { events, ..WatchResponse::default() };
        watcher.read(&response.encode_to_vec(), &mut |_| ())
    }

    #[test]
    fn a_missing_event_is_detected_by_the_next() {
        let watcher = Watcher::new(vec![2]);
        update(&watcher, 2, 5).unwrap();
        let failure = update(&watcher, 7, 9).unwrap_err();
        assert_eq!(failure.to_string(), "an event is missing or repeated");
    }

    #[test]
    fn a_missing_last_event_is_detected() {
        let watcher = Watcher::new(vec![2]);
        update(&watcher, 2, 5).unwrap();
        assert!(watcher.has_seen(&[5]));
        assert!(!watcher.has_seen(&[7]));
    }
}
