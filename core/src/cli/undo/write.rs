//! The last step of `undo --apply`: sends the planned writes to core in batches, and then checks
//! that no client has deleted the restored keys again.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use metastore_core::disk::unnamed;
use metastore_core::restore::Progress;
use metastore_domain::Fault;
use metastore_domain::undo::{BATCH_KEYS, resource};
use metastore_messages::admin::{UndoCheckRequest, UndoPut, UndoWrite, UndoWriteRequest};
use metastore_messages::words::count;
use prost::Message;

use super::plan::{Plan, scratch_fault};
use super::report::Report;
use super::running::RunningCore;

/// A batch is full when it reaches this many bytes.
const BATCH_BYTES: usize = 1 << 20;

/// Sends all writes of `plan`, and records the results in `report`. `template` supplies every field
/// of a request except its writes. The successful puts are added to `puts`, to be checked later.
pub(super) fn write(
    core: &RunningCore<'_>,
    plan: &mut Plan,
    template: &UndoWriteRequest,
    puts: &mut Puts,
    report: &mut Report,
    progress: &dyn Fn(Progress),
) -> Result<(), Fault> {
    loop {
        let progress_before_batch = plan.progress();
        let writes = take_batch(plan)?;
        if writes.is_empty() {
            return Ok(());
        }
        progress(progress_before_batch);
        let response = core.write(UndoWriteRequest { writes, ..template.clone() });
        let response = response.map_err(|fault| unfinished_fault(&fault.message(), report))?;
        for key in &response.conflicts {
            report.conflicts.add(key);
        }
        report.written += response.written;
        report.revision = response.revision;
        if let Some(failure) = response.failure {
            if response.has_no_space {
                return Err(out_of_space_fault(&failure, report));
            }
            return Err(unfinished_fault(&failure, report));
        }
        puts.add(response.puts).map_err(|fault| unfinished_fault(&fault.message(), report))?;
    }
}

/// Takes the next batch from `plan`. A batch contains only deletes or only puts, because the puts
/// may need the space that the earlier deletes free.
fn take_batch(plan: &mut Plan) -> Result<Vec<UndoWrite>, Fault> {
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

fn out_of_space_fault(why: &str, report: &Report) -> Fault {
    let written = count(report.written);
    let all = count(report.to_write);
    Fault::unavailable(format!(
        "stopped after {written} of {all} writes: {why}; raise the prefix's limit in \
         METASTORE_PREFIX_QUOTAS or clear the alarm, and run the command again"
    ))
}

fn unfinished_fault(why: &str, report: &Report) -> Fault {
    let written = count(report.written);
    let all = count(report.to_write);
    Fault::unavailable(format!(
        "stopped after {written} or more of {all} writes: {why}; run the command again to write \
         the rest"
    ))
}

/// Kubernetes resources whose objects are not reported as deleted again. An API server may replace
/// such a restored object with one of its own, if it sees the object before the Service or the CRD
/// that the object belongs to.
const REPLACED_BY_API_SERVER: [&[u8]; 2] = [b"ipaddresses", b"apiservices"];

/// The keys and revisions of the successful puts, kept in an unnamed scratch file. The file
/// contains one record for each batch: a length of 4 bytes, then an encoded `UndoCheckRequest`.
pub(super) struct Puts {
    file: File,
    directory: PathBuf,
    batches: u64,
}

impl Puts {
    pub(super) fn new(directory: &Path) -> Result<Self, Fault> {
        let file = unnamed::create(directory).map_err(|error| scratch_fault(directory, &error))?;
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
        self.file.write_all(&record).map_err(|error| scratch_fault(&self.directory, &error))
    }

    /// Adds the keys that were deleted since their puts to `report`.
    pub(super) fn check(
        mut self,
        core: &RunningCore<'_>,
        report: &mut Report,
    ) -> Result<(), Fault> {
        self.file.rewind().map_err(|error| scratch_fault(&self.directory, &error))?;
        for _ in 0..self.batches {
            let request =
                self.read_record().map_err(|error| scratch_fault(&self.directory, &error))?;
            for key in core.check(request)?.deleted {
                let is_expected =
                    report.is_kubernetes && REPLACED_BY_API_SERVER.contains(&resource(&key));
                if !is_expected {
                    report.deleted_again.add(&key);
                }
            }
        }
        Ok(())
    }

    fn read_record(&mut self) -> io::Result<UndoCheckRequest> {
        let mut len = [0; 4];
        self.file.read_exact(&mut len)?;
        let mut request = vec![0; u32::from_be_bytes(len) as usize];
        self.file.read_exact(&mut request)?;
        Ok(UndoCheckRequest::decode(request.as_slice())?)
    }
}
