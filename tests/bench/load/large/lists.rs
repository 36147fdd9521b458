//! Lists of all objects of a kind, in pages at the revision of the first page.

use std::time::Instant;

use bytes::Bytes;
use metastore_messages::etcdserverpb::RangeRequest;
use serde_json::{Map, Value, json};

use super::fields::{self, Scanner};
use super::objects::Kind;
use crate::Failure;
use crate::measure::Stretch;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::range_method;

const PAGE_KEYS: i64 = 10_000;

/// Lists all pods once.
pub(crate) async fn alone(options: &Options) -> Result<Value, Failure> {
    let connection = Connection::open(options).await?;
    let stretch = Stretch::begin(options.pid);
    let mut list = List::new(Kind::Pod, false);
    list.read(&connection, &range_method(options)?, |_| ()).await?;
    let mut report = stretch.report(list.keys);
    report.extend(list.report());
    Ok(report.into())
}

/// A list and its progress, which remains if the list is cut off.
pub(super) struct List {
    request: RangeRequest,
    begin: Instant,
    keys: u64,
    bytes: usize,
}

impl List {
    pub(super) fn new(kind: Kind, keys_only: bool) -> Self {
        let (key, range_end) = kind.range();
        let request =
            RangeRequest { key, range_end, limit: PAGE_KEYS, keys_only, ..RangeRequest::default() };
        Self { request, begin: Instant::now(), keys: 0, bytes: 0 }
    }

    /// Passes the beginning of each `KeyValue` to `take`, and returns the revision of the list.
    pub(super) async fn read(
        &mut self,
        connection: &Connection,
        range: &Method,
        mut take: impl FnMut(&[u8]),
    ) -> Result<i64, Failure> {
        let mut expected = None;
        loop {
            let mut scanner = Scanner::new();
            let mut last = Vec::new();
            let mut revision = 0;
            let mut has_more = false;
            let mut count = 0;
            let request = encode(&self.request);
            let scan = async |chunk: Bytes| {
                self.bytes += chunk.len();
                scanner.scan(&chunk, |field| match field.tag {
                    1 => revision = fields::header_revision(field.bytes),
                    2 => {
                        self.keys += 1;
                        fields::key(field.bytes).clone_into(&mut last);
                        take(field.bytes);
                    }
                    3 => has_more = field.number != 0,
                    4 => count = field.number,
                    _ => {}
                });
            };
            connection.receive(range, request, scan).await?;
            let expected = *expected.get_or_insert(count);
            if self.request.revision == 0 {
                self.request.revision = revision.try_into()?;
            }
            if !has_more {
                // Some servers stop counting after the page.
                if self.keys < expected {
                    return Err(format!("a list has {} of {expected} keys", self.keys).into());
                }
                return Ok(self.request.revision);
            }
            last.push(0);
            self.request.key = last.into();
        }
    }

    pub(super) fn report(&self) -> Map<String, Value> {
        let seconds = self.begin.elapsed().as_secs_f64();
        [("seconds", json!(seconds)), ("keys", json!(self.keys)), ("bytes", json!(self.bytes))]
            .into_iter()
            .map(|(name, value)| (name.into(), value))
            .collect()
    }
}
