//! Transactions as clients send them, applied to a store in memory: a refused one changes nothing,
//! what was counted is there, and a restart finds the same state.
//!
//! Input: requests: length (2), the bytes of a `TxnRequest`.

#![no_main]

use std::sync::Arc;

use libfuzzer_sys::fuzz_target;
use metastore_core::api::etcd::builder::ResponseBuilder;
use metastore_core::api::etcd::{check, convert, responses};
use metastore_core::api::limits::{Budget, Clients, MemoryKind};
use metastore_core::replica::{MemberStatus, Reader};
use metastore_core::store::engine::memory::MemoryEngine;
use metastore_core::store::{Applied, Batch, Store};
use metastore_domain::auth::Caller;
use metastore_domain::command::Command;
use metastore_domain::effects::Response;
use metastore_domain::{At, Fault, KeyRange, Machine, Overlay, Timeline};
use metastore_fuzz::Input;
use metastore_messages::etcdserverpb::{ResponseHeader, TxnRequest, TxnResponse};
use prost::Message;

const OPERATIONS_MAX: usize = 128;
const BUDGET_BYTES: usize = 64 << 20;
/// Short, so that both ways to keep a value are tried.
const APART_BYTES: usize = 8;

fuzz_target!(|data: &[u8]| {
    let store = Store::new(Arc::new(MemoryEngine::default()));
    let mut machine = Machine::default();
    let mut batch = Batch::default();
    batch.set_state(&machine, Applied::default());
    store.initialise(&mut batch).expect("memory takes it");
    let mut applied = Applied::default();
    let mut input = Input::new(data);
    while let Some(request) = input.bytes() {
        let Ok(request) = TxnRequest::decode(request) else { continue };
        if check::txn(&request, OPERATIONS_MAX).is_err() {
            continue;
        }
        applied = Applied { index: applied.index + 1, term: 1 };
        let command = Command::Txn(convert::txn(request));
        apply(&store, &mut machine, applied, command).expect("its own rows are valid");
    }
    same_after_a_restart(&store, machine, applied).expect("its own rows are valid");
});

fn apply(
    store: &Store,
    machine: &mut Machine,
    applied: Applied,
    command: Command,
) -> Result<(), Fault> {
    let before = machine.clone();
    let rows = store.newest();
    let mut overlay = Overlay::new(&rows).with_values_apart(APART_BYTES);
    let now = applied.index as i64 * 1_000;
    let effects = machine.apply(&mut overlay, now, &Caller::Member, command)?;
    if effects.outcome.is_err() {
        assert!(effects.mutations.is_empty() && effects.events.is_empty());
        assert_eq!(*machine, before, "a refused transaction changed something");
    }
    assert_eq!(machine.revision - before.revision, i64::from(!effects.events.is_empty()));
    metastore_fuzz::write(store, &effects.mutations, machine, applied)?;
    match effects.outcome {
        Ok(Response::Txn(response)) => {
            let reader = Reader::new(store.clone(), Arc::new(MemberStatus::new()));
            let client = Clients::default().connect(([127, 0, 0, 1], 1).into(), drop);
            let memory =
                Budget::new(BUDGET_BYTES).share(MemoryKind::Responses, &client.client.memory);
            let mut builder = ResponseBuilder::new(memory);
            let kept = reader.keep();
            let header = ResponseHeader::default();
            let built = responses::txn(&mut builder, &reader, &kept, response, header);
            built.expect("what the response names is there");
            let encoded = builder.into_response();
            if encoded.rest.is_empty() && encoded.later.is_none() {
                TxnResponse::decode(encoded.body).expect("it is a message");
            }
        }
        Ok(other) => panic!("the response of a transaction, not {other:?}"),
        Err(_) => {}
    }
    Ok(())
}

fn same_after_a_restart(store: &Store, machine: Machine, applied: Applied) -> Result<(), Fault> {
    let everything = KeyRange::all();
    let count = |rows: &metastore_core::store::Rows<'_>| {
        let counted = rows.count(&everything, At::Now)?;
        assert_eq!(counted, rows.scan_count(&everything, At::Now)?, "keys were counted wrongly");
        assert_eq!(counted, machine.totals.live_rows, "live rows");
        Ok(())
    };
    store.at_one_moment(count)?;
    let recovered = store.recover()?;
    assert_eq!(recovered.machine, machine, "what a restart finds");
    assert_eq!(recovered.applied, applied);
    store.at_one_moment(count)
}
