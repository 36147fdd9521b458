//! The objects of one kind, and the guarded writes that API servers make to them.

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;

use bytes::Bytes;
use metastore_messages::etcdserverpb::compare::CompareResult;
use metastore_messages::etcdserverpb::request_op::Request;
use metastore_messages::etcdserverpb::response_op::Response;
use metastore_messages::etcdserverpb::{LeaseGrantRequest, LeaseGrantResponse, TxnResponse};
use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::fields;
use super::lists::List;
use super::objects::{Kind, Values, number_of};
use super::schedule::Schedule;
use crate::Failure;
use crate::options::Options;
use crate::wire::{Connection, Method, encode};
use crate::work::{guarded_put, range_method};

/// Each has an address of its own, and a connection for each kind.
const API_SERVERS: u8 = 5;
/// Kubernetes attaches this many events to one lease of this duration.
const LEASE_EVENTS: u64 = 1000;
const LEASE_SECONDS: i64 = 3660;
/// A write is repeated if an earlier write to its object was late, or its outcome unknown.
const ATTEMPTS: u64 = 5;

/// An API server's connection for one kind.
pub(super) struct Link {
    pub(super) connection: Connection,
    /// With the endpoint of this connection.
    pub(super) options: Options,
    txn: Method,
}

impl Link {
    async fn open(kind: Kind, server: u8, options: &Options) -> Result<Self, Failure> {
        let endpoint = options.endpoints.iter().cycle().nth(server.into());
        let options = Options {
            endpoint: endpoint.copied().unwrap_or(options.endpoint),
            source: Ipv4Addr::new(127, 0, 0, 1 + server),
            value_bytes: kind.value_bytes(),
            ..options.clone()
        };
        let txn = Method::new(&options, "/etcdserverpb.KV/Txn")?;
        Ok(Self { connection: Connection::open(&options).await?, options, txn })
    }

    async fn grant(&self) -> Result<i64, Failure> {
        let method = Method::new(&self.options, "/etcdserverpb.Lease/LeaseGrant")?;
        let request = encode(&LeaseGrantRequest { ttl: LEASE_SECONDS, id: 0 });
        Ok(self.connection.call(&method, request).await?.decode::<LeaseGrantResponse>()?.id)
    }
}

pub(super) struct Resource {
    pub(super) kind: Kind,
    pub(super) schedule: Schedule,
    /// The store's revision before the run.
    pub(super) start_revision: i64,
    /// The last known mod revision of each object.
    pub(super) revisions: RefCell<Vec<u64>>,
    links: Vec<Link>,
    values: Values,
    rng: RefCell<SmallRng>,
    lease: Cell<i64>,
}

/// A write that has succeeded.
pub(super) struct Written {
    pub(super) revision: i64,
    pub(super) bytes: usize,
    pub(super) conflicts: u64,
}

impl Resource {
    /// Connects, and lists the keys for their mod revisions.
    pub(super) async fn open(kind: Kind, options: &Options) -> Result<Self, Failure> {
        let mut links = Vec::new();
        for server in 0..API_SERVERS {
            links.push(Link::open(kind, server, options).await?);
        }
        let first = links.first().ok_or("no API server")?;
        let mut revisions = vec![0; usize::try_from(kind.per_node() * options.nodes)?];
        let note = |pair: &[u8]| {
            let number = number_of(fields::key(pair)).ok();
            if let Some(revision) = number.and_then(|number| revisions.get_mut(number)) {
                *revision = fields::mod_revision(pair);
            }
        };
        // Events need only the store's revision, and earlier runs may have left millions.
        let listed = if kind == Kind::Event { Kind::Node } else { kind };
        let range = range_method(&first.options)?;
        let start_revision = List::new(listed, true).read(&first.connection, &range, note).await?;
        if revisions.contains(&0) {
            return Err(format!("{} are missing: run large-fill first", kind.name()).into());
        }
        let lease = if kind == Kind::Event { first.grant().await? } else { 0 };
        let seed = (options.seed << 32) ^ start_revision.unsigned_abs();
        Ok(Self {
            kind,
            schedule: Schedule::new(kind, options.nodes),
            start_revision,
            revisions: revisions.into(),
            links,
            values: Values::new(kind.value_bytes()),
            rng: SmallRng::seed_from_u64(seed).into(),
            lease: lease.into(),
        })
    }

    /// The API servers take turns.
    pub(super) fn link(&self, turn: u64) -> &Link {
        let server = usize::try_from(turn % u64::from(API_SERVERS)).unwrap_or_default();
        self.links.get(server).expect("each API server has a link")
    }

    /// Makes the write with this index in the schedule. Its value ends with `stamp`.
    pub(super) async fn write(&self, index: u64, stamp: u64) -> Result<Written, Failure> {
        let link = self.link(index);
        if self.kind == Kind::Event && index % LEASE_EVENTS == LEASE_EVENTS - 1 {
            self.lease.set(link.grant().await?);
        }
        // Each event of an earlier run has raised the revision, so this run's events are new.
        let object = self.schedule.object(self.start_revision.unsigned_abs() + index);
        let key = self.kind.key(object);
        let slot = usize::try_from(object)?;
        let mut expected = self.revisions.borrow().get(slot).copied().unwrap_or(0).try_into()?;
        for conflicts in 0..ATTEMPTS {
            let request = self.request(key.clone(), expected, stamp);
            let response: TxnResponse = link.connection.call(&link.txn, request).await?.decode()?;
            if response.succeeded {
                let revision = response.header.ok_or("a response has no header")?.revision;
                if let Some(known) = self.revisions.borrow_mut().get_mut(slot) {
                    *known = revision.unsigned_abs().max(*known);
                }
                let bytes = key.len() + self.kind.value_bytes();
                return Ok(Written { revision, bytes, conflicts });
            }
            expected = found_revision(&response).ok_or("an object has disappeared")?;
        }
        Err("too many conflicts".into())
    }

    fn request(&self, key: Bytes, expected: i64, stamp: u64) -> Bytes {
        let value = self.values.make(stamp, &mut self.rng.borrow_mut());
        let mut request = guarded_put(key, value, CompareResult::Equal, expected);
        for operation in &mut request.success {
            if let Some(Request::RequestPut(put)) = &mut operation.request {
                put.lease = self.lease.get();
            }
        }
        encode(&request)
    }
}

/// The mod revision that the get of a failed transaction has found.
fn found_revision(response: &TxnResponse) -> Option<i64> {
    match response.responses.first()?.response.as_ref()? {
        Response::ResponseRange(range) => Some(range.kvs.first()?.mod_revision),
        _ => None,
    }
}
