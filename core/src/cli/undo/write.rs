//! Sends the writes of a plan to core, in batches.

use metastore_core::restore::{Progress, Stage};
use metastore_domain::Fault;
use metastore_domain::undo::BATCH_KEYS;
use metastore_messages::admin::{UndoWrite, UndoWriteRequest};
use metastore_messages::words::count;
use prost::Message;

use super::confirm::Puts;
use super::plan::Plan;
use super::report::Report;
use super::running::Running;

/// A batch takes no further write when it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Each batch is a request like `empty`. Adds the puts that were made to `puts`.
pub(super) fn write(
    core: &Running<'_>,
    plan: &mut Plan,
    empty: &UndoWriteRequest,
    puts: &mut Puts,
    report: &mut Report,
    progress: &dyn Fn(Progress),
) -> Result<(), Fault> {
    loop {
        let ((done, total), writes) = (plan.progress(), batch(plan)?);
        if writes.is_empty() {
            return Ok(());
        }
        progress(Progress { stage: Stage::Writing, done, total });
        let are_puts = writes.iter().any(|write| write.value.is_some());
        let response = core.write(UndoWriteRequest { writes, ..empty.clone() });
        let response = response.map_err(|fault| unfinished(&fault.message(), false, report))?;
        response.conflicts.iter().for_each(|key| report.conflicts.add(key));
        report.written += response.written;
        report.revision = response.revision;
        if let Some(failure) = response.failure {
            return Err(unfinished(&failure, response.has_no_space, report));
        }
        report.is_unconfirmed |= are_puts && response.written > response.puts.len() as u64;
        puts.add(response.puts).map_err(|fault| unfinished(&fault.message(), false, report))?;
    }
}

/// The first put begins a new batch, because it may need the space that the deletes free.
fn batch(plan: &mut Plan) -> Result<Vec<UndoWrite>, Fault> {
    let (mut writes, mut bytes, are_deletes) = (Vec::new(), 0, plan.is_delete_next());
    while writes.len() < BATCH_KEYS
        && bytes < BATCH_BYTES
        && plan.is_delete_next() == are_deletes
        && let Some(write) = plan.take()?
    {
        bytes += write.encoded_len();
        writes.push(write);
    }
    Ok(writes)
}

fn unfinished(why: &str, has_no_space: bool, report: &Report) -> Fault {
    let (written, all) = (count(report.written), count(report.to_write));
    Fault::unavailable(if has_no_space {
        format!(
            "stopped after {written} of {all} writes: {why}; raise the prefix's limit in \
             METASTORE_PREFIX_QUOTAS or clear the alarm, and run the command again"
        )
    } else {
        format!(
            "stopped after {written} or more of {all} writes: {why}; run the command again to \
             write the rest"
        )
    })
}
