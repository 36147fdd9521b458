//! Runs a transaction: chooses its branches, checks their operations, and then executes them.

use crate::command::{DeleteRange, Operation, Put, Range, Txn};
use crate::effects::{Deleted, OperationResponse, OperationResult, RangeAt, TxnResponse};
use crate::lease::Leases;
use crate::mvcc::{Writer, compact, delete, put};
use crate::{Fault, Rejection, Revision, View};

use super::compare;

/// The results of a transaction contain previous versions up to the size of this many of the
/// largest rows. Results are not charged to any budget while they wait for their response.
const HELD_ROWS_MAX: usize = 4;

/// The state, other than the rows, against which a transaction is checked.
#[derive(Debug)]
pub struct Context<'c> {
    pub leases: &'c Leases,
    /// The newest revision before the transaction.
    pub now: i64,
    pub compacted: i64,
}

/// A transaction whose branches are chosen, nested ones included.
struct Chosen {
    succeeded: bool,
    steps: Vec<TxnStep>,
}

enum TxnStep {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Chosen),
}

/// Runs a transaction. All conditions are evaluated on the state before it. The chosen branches are
/// checked completely before the first write, so that a refused transaction changes nothing.
pub fn run<V: View>(
    writer: &mut Writer<'_, '_, V>,
    context: &Context<'_>,
    txn: Txn,
) -> Result<Result<TxnResponse, Rejection>, Fault> {
    let mut reads = 0;
    let chosen = choose(writer.view(), txn, &mut reads)?;
    let verdict = check(writer.view(), context, &chosen, &mut reads)?;
    writer.tally().checks += reads;
    match verdict {
        Ok(()) => execute(writer, chosen, &mut 0).map(Ok),
        Err(rejection) => Ok(Err(rejection)),
    }
}

/// Evaluates the conditions up to the first that fails, and then chooses for the transactions that
/// are nested in the selected branch. Adds the number of evaluated conditions to `reads`.
fn choose(view: &impl View, txn: Txn, reads: &mut u32) -> Result<Chosen, Fault> {
    let mut succeeded = true;
    for condition in &txn.compare {
        *reads += 1;
        if !compare::holds(view, condition)? {
            succeeded = false;
            break;
        }
    }
    let branch = if succeeded { txn.success } else { txn.failure };
    let mut steps = Vec::with_capacity(branch.len());
    for operation in branch {
        steps.push(match operation {
            Operation::Range(range) => TxnStep::Range(range),
            Operation::Put(put) => TxnStep::Put(put),
            Operation::DeleteRange(delete) => TxnStep::DeleteRange(delete),
            Operation::Txn(nested) => TxnStep::Txn(choose(view, nested, reads)?),
        });
    }
    Ok(Chosen { succeeded, steps })
}

/// Returns the first rejection among the chosen operations, and adds the number of keys that it has
/// read to `reads`. The outer error is a fault of the store.
fn check(
    view: &impl View,
    context: &Context<'_>,
    chosen: &Chosen,
    reads: &mut u32,
) -> Result<Result<(), Rejection>, Fault> {
    for step in &chosen.steps {
        let verdict = match step {
            TxnStep::Range(range) => check_readable(context, range),
            TxnStep::Put(it) => {
                *reads += u32::from(put::reads_previous(it));
                put::check(view, context.leases, it)?
            }
            TxnStep::DeleteRange(_) => Ok(()),
            TxnStep::Txn(nested) => check(view, context, nested, reads)?,
        };
        if verdict.is_err() {
            return Ok(verdict);
        }
    }
    Ok(Ok(()))
}

/// Refuses a range at a revision that cannot be read. A negative revision counts as compacted here,
/// while in a range outside a transaction it means the newest. Both are as in etcd.
fn check_readable(context: &Context<'_>, range: &Range) -> Result<(), Rejection> {
    let asked = range.revision;
    let compacted = context.compacted;
    if asked < 0 {
        return Err(Rejection::Compacted { asked, compacted });
    }
    compact::readable(asked, compacted, context.now).map(|_at| ())
}

/// Adds the size of the previous versions that the puts return to `previous_bytes`.
fn execute<V: View>(
    writer: &mut Writer<'_, '_, V>,
    chosen: Chosen,
    previous_bytes: &mut usize,
) -> Result<TxnResponse, Fault> {
    let mut results = Vec::with_capacity(chosen.steps.len());
    for step in chosen.steps {
        let response = match step {
            TxnStep::Range(query) => {
                writer.tally().ranges += 1;
                OperationResponse::Range(position_of(writer, query))
            }
            TxnStep::Put(it) => execute_put(writer, it, previous_bytes)?,
            TxnStep::DeleteRange(it) => OperationResponse::DeleteRange(delete::range(writer, &it)?),
            TxnStep::Txn(nested) => {
                OperationResponse::Txn(execute(writer, nested, previous_bytes)?)
            }
        };
        results.push(OperationResult { revision: writer.revision(), response });
    }
    Ok(TxnResponse { succeeded: chosen.succeeded, results })
}

fn execute_put<V: View>(
    writer: &mut Writer<'_, '_, V>,
    put: Put,
    previous_bytes: &mut usize,
) -> Result<OperationResponse, Fault> {
    let at = writer.next_position();
    let previous = put::write(writer, put)?;
    *previous_bytes += previous.as_ref().map_or(0, |kv| kv.key.len() + kv.version.fields.len());
    let is_over = *previous_bytes > HELD_ROWS_MAX * writer.view().apart_bytes();
    Ok(if previous.is_some() && is_over {
        OperationResponse::PutWithLoggedPrevious {
            previous: Deleted { count: 1, previous: Some(at) },
        }
    } else {
        OperationResponse::Put { previous }
    })
}

/// The position at which a range is read: after the earlier writes of the transaction, or at the
/// revision that it names. The rows are read later, for the response, because they may be too many
/// for memory.
fn position_of<V: View>(writer: &Writer<'_, '_, V>, query: Range) -> RangeAt {
    let before = match query.revision {
        // The range names no revision.
        0 => writer.next_position(),
        // The state at a revision is the state before the first write of the next one.
        named => Revision::start_of(named + 1),
    };
    RangeAt { query, before }
}
