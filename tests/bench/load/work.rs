//! The request of each kind of work, and how its response is checked.

use std::rc::Rc;
use std::time::Instant;

use bytes::Bytes;
use metastore_messages::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use metastore_messages::etcdserverpb::request_op::Request;
use metastore_messages::etcdserverpb::{
    AuthenticateResponse, Compare, DeleteRangeRequest, HashKvRequest, HashKvResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;

use crate::Failure;
use crate::auth::users::{auth_method, login};
use crate::closed_loop::{self, Client, Done};
use crate::keyspace::Keyspace;
use crate::options::{Mix, Options};
use crate::wire::{Connection, Method, Response, encode};

pub(crate) async fn run(mix: Mix, options: Options) -> Result<Value, Failure> {
    let options = Rc::new(options);
    let work = Rc::new(Work::new(mix, Rc::clone(&options))?);
    let client = |connection| GrpcClient { work: Rc::clone(&work), connection, is_checked: false };
    let clients = Connection::for_each_in_flight(&options).await?.into_iter().map(client);
    let is_counted = matches!(mix, Mix::Fill | Mix::Drain) || options.total > 0;
    let calls = is_counted.then(|| options.total.div_ceil(options.batch));
    closed_loop::run(clients.collect(), calls, &options).await
}

struct GrpcClient {
    work: Rc<Work>,
    connection: Connection,
    is_checked: bool,
}

impl Client for GrpcClient {
    async fn call(&mut self, number: u64, rng: &mut SmallRng) -> Result<Done, Failure> {
        let prepared = self.work.prepare(number, rng);
        let begin = Instant::now();
        let response = self.connection.call(&prepared.method, prepared.message.clone()).await?;
        let latency = begin.elapsed();
        if !self.is_checked {
            prepared.check(&response)?;
            self.is_checked = true;
        }
        Ok(Done { latency, response_bytes: response.bytes() })
    }
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Put,
    Range { keys: u64 },
    Txn,
    Hash,
    Login,
}

/// A request ready to send, and how to check its response.
struct Prepared {
    call: Call,
    method: Method,
    message: Bytes,
}

/// Makes the requests of a mix.
struct Work {
    mix: Mix,
    options: Rc<Options>,
    keyspace: Keyspace,
    put: Method,
    range: Method,
    txn: Method,
    hash: Method,
    authenticate: Method,
}

impl Work {
    fn new(mix: Mix, options: Rc<Options>) -> Result<Self, Failure> {
        let method = |path| Method::new(&options, path);
        Ok(Self {
            mix,
            keyspace: Keyspace::new(&options),
            put: method("/etcdserverpb.KV/Put")?,
            range: range_method(&options)?,
            txn: method("/etcdserverpb.KV/Txn")?,
            hash: method("/etcdserverpb.Maintenance/HashKV")?,
            authenticate: auth_method(&options, "Authenticate")?,
            options,
        })
    }

    /// The `number`-th request of the load.
    fn prepare(&self, number: u64, rng: &mut SmallRng) -> Prepared {
        let keys = self.options.keys;
        let any = rng.random_range(0..keys);
        match self.mix {
            Mix::Fill if self.options.batch == 1 => self.prepare_put(number % keys, rng),
            Mix::Fill => self.prepare_batch(number, |key| {
                let value = self.keyspace.value(rng);
                Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })
            }),
            Mix::Drain => self.prepare_batch(number, |key| {
                let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
                Request::RequestDeleteRange(delete)
            }),
            Mix::Put => self.prepare_put(any, rng),
            Mix::PutAndGet if rng.random_ratio(1, 5) => self.prepare_put(any, rng),
            Mix::Get | Mix::PutAndGet => self.prepare_range(RangeRequest {
                key: self.keyspace.key(any),
                ..RangeRequest::default()
            }),
            Mix::SerializableGet => self.prepare_range(RangeRequest {
                key: self.keyspace.key(any),
                serializable: true,
                ..RangeRequest::default()
            }),
            Mix::Range => {
                let limit = u64::from(self.options.limit);
                let first = rng.random_range(0..keys - limit);
                self.prepare_range(RangeRequest {
                    key: self.keyspace.key(first),
                    range_end: self.keyspace.key(first + limit),
                    ..RangeRequest::default()
                })
            }
            Mix::Page => self.prepare_range(RangeRequest {
                // Not always the same page, and still nearly all keys behind it.
                key: self.keyspace.key(any / 100),
                range_end: self.keyspace.end(),
                limit: self.options.limit.into(),
                revision: self.options.revision,
                ..RangeRequest::default()
            }),
            Mix::FirstKey => self.prepare_range(RangeRequest {
                key: self.keyspace.key(0),
                range_end: self.keyspace.end(),
                limit: 1,
                ..RangeRequest::default()
            }),
            Mix::List => self.prepare_range(RangeRequest {
                key: self.keyspace.key(0),
                range_end: self.keyspace.end(),
                keys_only: true,
                ..RangeRequest::default()
            }),
            Mix::Txn => self.prepare_txn(any, rng),
            Mix::Hash => Prepared {
                call: Call::Hash,
                method: self.hash.clone(),
                message: encode(&HashKvRequest::default()),
            },
            Mix::Login => Prepared {
                call: Call::Login,
                method: self.authenticate.clone(),
                message: encode(&login(&self.options)),
            },
        }
    }

    fn prepare_put(&self, number: u64, rng: &mut SmallRng) -> Prepared {
        let request = PutRequest {
            key: self.keyspace.key(number),
            value: self.keyspace.value(rng),
            ..PutRequest::default()
        };
        Prepared { call: Call::Put, method: self.put.clone(), message: encode(&request) }
    }

    fn prepare_range(&self, request: RangeRequest) -> Prepared {
        let keys = match &request {
            one if one.range_end.is_empty() || one.limit == 1 => 1,
            all if all.keys_only => self.options.keys,
            _ => self.options.limit.into(),
        };
        Prepared {
            call: Call::Range { keys },
            method: self.range.clone(),
            message: encode(&request),
        }
    }

    /// The `number`-th transaction of a fill or a drain, with a `write` for each of its keys.
    fn prepare_batch(&self, number: u64, mut write: impl FnMut(Bytes) -> Request) -> Prepared {
        let Options { batch, total, keys, .. } = *self.options;
        let success = (number * batch..total.min((number + 1) * batch))
            .map(|number| RequestOp { request: Some(write(self.keyspace.key(number % keys))) })
            .collect();
        let request = TxnRequest { success, ..TxnRequest::default() };
        Prepared { call: Call::Txn, method: self.txn.clone(), message: encode(&request) }
    }

    fn prepare_txn(&self, number: u64, rng: &mut SmallRng) -> Prepared {
        let key = self.keyspace.key(number);
        let value = self.keyspace.value(rng);
        let request = guarded_put(key, value, CompareResult::Greater, 0);
        Prepared { call: Call::Txn, method: self.txn.clone(), message: encode(&request) }
    }
}

/// Puts the key if its mod revision compares to `revision` as `result` says, or else gets it.
pub(crate) fn guarded_put(
    key: Bytes,
    value: Bytes,
    result: CompareResult,
    revision: i64,
) -> TxnRequest {
    let guard = Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let put = PutRequest { key: key.clone(), value, ..PutRequest::default() };
    let get = RangeRequest { key, ..RangeRequest::default() };
    let branch = |request| vec![RequestOp { request: Some(request) }];
    TxnRequest {
        compare: vec![guard],
        success: branch(Request::RequestPut(put)),
        failure: branch(Request::RequestRange(get)),
    }
}

pub(crate) fn range_method(options: &Options) -> Result<Method, Failure> {
    Method::new(options, "/etcdserverpb.KV/Range")
}

impl Prepared {
    /// Decodes the response: speed counts only if the response is right.
    fn check(&self, response: &Response) -> Result<(), Failure> {
        match self.call {
            Call::Put => {
                let header = response.decode::<PutResponse>()?.header;
                let revision = header.map_or(0, |header| header.revision);
                expect("a put has a revision", 1, i64::from(revision > 0))
            }
            Call::Range { keys } => {
                let found = response.decode::<RangeResponse>()?.kvs.len();
                expect("keys", i64::try_from(keys)?, i64::try_from(found)?)
            }
            Call::Txn => {
                let succeeded = response.decode::<TxnResponse>()?.succeeded;
                expect("the condition holds", 1, succeeded.into())
            }
            Call::Hash => {
                let revision = response.decode::<HashKvResponse>()?.hash_revision;
                expect("a hash has a revision", 1, i64::from(revision > 0))
            }
            Call::Login => {
                let token = response.decode::<AuthenticateResponse>()?.token;
                expect("a login has a token", 1, i64::from(!token.is_empty()))
            }
        }
    }
}

fn expect(what: &str, right: i64, found: i64) -> Result<(), Failure> {
    if right == found { Ok(()) } else { Err(format!("{what}: {found} instead of {right}").into()) }
}
