//! Reads return what the model returns, at every revision. A linearizable read shows every write
//! that was acknowledged before it began.

use std::collections::BTreeMap;

use bytes::Bytes;
use metastore_core::replica::{Pass, Reader, Unreadable};
use metastore_domain::command::Range;
use metastore_domain::{KeyValue, Rejection};

use crate::responses;
pub(crate) use metastore_tests::checkers::reads::{check_fresh, check_seen};
use metastore_tests::client::response::{self, kv};
use metastore_tests::model::Model;

use super::watches::wanted;
use crate::finding::{Finding, Verdict, require, same};

/// Reads that wait for their read index, with the revision that they must at least see.
#[derive(Default)]
pub(crate) struct LinearReads {
    waiting: BTreeMap<u64, i64>,
}

impl LinearReads {
    pub(crate) fn asked(&mut self, context: u64, floor: i64) {
        self.waiting.insert(context, floor);
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// The read may be done now, and claims `revision`.
    pub(crate) fn released(&mut self, context: u64, revision: i64) -> Verdict {
        let floor = self.waiting.remove(&context);
        let floor = floor.ok_or_else(|| Finding(format!("read {context} is released twice")))?;
        check_fresh(revision, floor)
    }
}

/// A range, read in slices.
pub(crate) fn check_range(reader: &Reader, query: &Range, model: &Model) -> Verdict {
    let got = rejected(responses::found(reader.list(query.clone())))?.map(|(found, _)| found);
    same(format_args!("{query:?}"), &got, &model.range(query))
}

/// One key, without a snapshot.
pub(crate) fn check_get(reader: &Reader, key: &Bytes, model: &Model) -> Verdict<i64> {
    let (version, revision) = reader.get(key).map_err(|fault| Finding(fault.to_string()))?;
    let got = version.map(|version| kv(&KeyValue { key: key.clone(), version }));
    same("the revision of a get", &revision, &model.revision())?;
    same(format_args!("get {key:?}"), &got, &model.now().get(key).cloned())?;
    Ok(revision)
}

/// The event log in pages: whole revisions, nothing left out.
pub(crate) fn check_events(
    reader: &Reader,
    spec: &metastore_domain::watch::Spec,
    (from, max): (i64, usize),
    model: &Model,
) -> Verdict {
    use metastore_core::replica::Wanted;
    let until = model.revision();
    let mut next = from;
    while next <= until {
        // Sometimes the bytes end a page, sometimes the number does.
        let bytes = 150 * max;
        let pass = Pass { events: max, bytes, bytes_max: bytes, revision_bytes: usize::MAX };
        let page = reader.events(next, until, &pass, None, &mut |_| Wanted::WithPrevious);
        let page = rejected(page)?;
        if next < model.compacted {
            let compacted = Rejection::Compacted { asked: next, compacted: model.compacted };
            return same("events", &page.map(|it| it.1), &Err(compacted));
        }
        let (events, reached) = page.map_err(|it| Finding(format!("events from {next}: {it}")))?;
        require(reached >= next, || format!("events from {next} reach only {reached}"))?;
        let covered = events.iter().filter(|it| spec.covers(&it.key, it.is_delete()));
        let got: Vec<_> = covered.map(|event| response::event(event, spec.prev_kv)).collect();
        same("a page of events", &got, &wanted(model, spec, (next, reached), &got))?;
        next = reached + 1;
    }
    Ok(())
}

/// A fault is a finding; a rejection is a valid result.
pub(crate) fn rejected<T>(read: Result<T, Unreadable>) -> Verdict<Result<T, Rejection>> {
    match read {
        Ok(read) => Ok(Ok(read)),
        Err(Unreadable::Rejected(rejection)) => Ok(Err(rejection)),
        Err(other) => Err(Finding(other.to_string())),
    }
}
