//! Sends the writes of a plan to core, in batches, and checks that the keys which it has put are
//! not deleted again.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use metastore_core::disk::unnamed;
use metastore_core::restore::{Progress, Stage};
use metastore_domain::Fault;
use metastore_domain::undo::{BATCH_KEYS, resource};
use metastore_messages::admin::{UndoCheckRequest, UndoPut, UndoWrite, UndoWriteRequest};
use metastore_messages::words::count;
use prost::Message;

use super::plan::{Plan, failed};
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
        let (done, total) = plan.progress();
        let writes = batch(plan)?;
        if writes.is_empty() {
            return Ok(());
        }
        progress(Progress { stage: Stage::Writing, done, total });
        let are_puts = writes.iter().any(|write| write.value.is_some());
        let response = core.write(UndoWriteRequest { writes, ..empty.clone() });
        let response = response.map_err(|fault| unfinished(&fault.message(), report))?;
        response.conflicts.iter().for_each(|key| report.conflicts.add(key));
        report.written += response.written;
        report.revision = response.revision;
        if let Some(failure) = response.failure {
            let describe = if response.has_no_space { out_of_space } else { unfinished };
            return Err(describe(&failure, report));
        }
        report.is_unconfirmed |= are_puts && response.written > response.puts.len() as u64;
        puts.add(response.puts).map_err(|fault| unfinished(&fault.message(), report))?;
    }
}

/// The first put begins a new batch, because it may need the space that the deletes free.
fn batch(plan: &mut Plan) -> Result<Vec<UndoWrite>, Fault> {
    let mut writes = Vec::new();
    let mut bytes = 0;
    let are_deletes = plan.is_delete_next();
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

fn out_of_space(why: &str, report: &Report) -> Fault {
    let written = count(report.written);
    let all = count(report.to_write);
    Fault::unavailable(format!(
        "stopped after {written} of {all} writes: {why}; raise the prefix's limit in \
         METASTORE_PREFIX_QUOTAS or clear the alarm, and run the command again"
    ))
}

fn unfinished(why: &str, report: &Report) -> Fault {
    let written = count(report.written);
    let all = count(report.to_write);
    Fault::unavailable(format!(
        "stopped after {written} or more of {all} writes: {why}; run the command again to write \
         the rest"
    ))
}

/// A Kubernetes API server may replace a restored object of these resources with its own, if it
/// sees the object before the Service or the CRD that it belongs to.
const REPLACED_BY_API_SERVER: [&[u8]; 2] = [b"ipaddresses", b"apiservices"];

/// The keys and revisions of the puts, in a file without a name. Each record is a length of 4
/// bytes, and the request that checks one batch.
pub(super) struct Puts {
    file: File,
    directory: PathBuf,
    batches: u64,
}

impl Puts {
    pub(super) fn new(directory: &Path) -> Result<Self, Fault> {
        let file = unnamed::create(directory).map_err(|error| failed(directory, &error))?;
        Ok(Self { file, directory: directory.to_owned(), batches: 0 })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches == 0
    }

    pub(super) fn add(&mut self, puts: Vec<UndoPut>) -> Result<(), Fault> {
        if puts.is_empty() {
            return Ok(());
        }
        let request = UndoCheckRequest { puts }.encode_to_vec();
        let record = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
        self.batches += 1;
        self.file.write_all(&record).map_err(|error| failed(&self.directory, &error))
    }

    /// Adds the keys that were deleted since their puts to `report`.
    pub(super) fn check(mut self, core: &Running<'_>, report: &mut Report) -> Result<(), Fault> {
        self.file.rewind().map_err(|error| failed(&self.directory, &error))?;
        for _ in 0..self.batches {
            let request = self.read().map_err(|error| failed(&self.directory, &error))?;
            for key in core.check(request)?.deleted {
                if !(report.is_kubernetes && REPLACED_BY_API_SERVER.contains(&resource(&key))) {
                    report.deleted_again.add(&key);
                }
            }
        }
        Ok(())
    }

    fn read(&mut self) -> io::Result<UndoCheckRequest> {
        let mut len = [0; 4];
        self.file.read_exact(&mut len)?;
        let mut request = vec![0; u32::from_be_bytes(len) as usize];
        self.file.read_exact(&mut request)?;
        Ok(UndoCheckRequest::decode(request.as_slice())?)
    }
}
