//! A reader on another thread, right before and right after rows become visible.

use bytes::Bytes;
use metastore_core::replica::Reader;
use metastore_domain::KeyValue;
use metastore_domain::command::Range;
use metastore_tests::checkers::reads::Seen;
use metastore_tests::client::response::{Found, kv};
use parking_lot::Mutex;

use crate::responses;

#[derive(Default)]
pub(crate) struct Probe {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    reader: Option<Reader>,
    query: Option<Range>,
    seen: Vec<Seen>,
}

impl Probe {
    pub(crate) fn attach(&self, reader: Reader) {
        self.state.lock().reader = Some(reader);
    }

    pub(crate) fn detach(&self) {
        self.state.lock().reader = None;
    }

    /// What to read from now on; `None`: nothing.
    pub(crate) fn aim(&self, query: Option<Range>) {
        self.state.lock().query = query;
    }

    pub(crate) fn take(&self) -> Vec<Seen> {
        std::mem::take(&mut self.state.lock().seen)
    }

    /// Reads, and notes the result. A read that fails is left out.
    pub(crate) fn look(&self) {
        let mut state = self.state.lock();
        let State { reader: Some(reader), query: Some(query), seen } = &mut *state else { return };
        let read = match query.range.as_single() {
            Some(key) if !query.count_only => get(reader, key),
            _ => responses::found(reader.list(query.clone())).ok(),
        };
        if let Some((found, revision)) = read {
            seen.push(Seen { revision, query: query.clone(), found });
        }
    }
}

fn get(reader: &Reader, key: &Bytes) -> Option<(Found, i64)> {
    let (version, revision) = reader.get(key).ok()?;
    let kvs = version.map(|version| kv(&KeyValue { key: key.clone(), version }));
    let kvs: Vec<_> = kvs.into_iter().collect();
    Some((Found { count: kvs.len() as i64, more: false, kvs }, revision))
}
