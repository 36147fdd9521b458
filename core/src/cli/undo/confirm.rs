//! Checks that the keys which an undo has put are not deleted again.

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::path::{Path, PathBuf};

use metastore_core::disk::unnamed;
use metastore_domain::Fault;
use metastore_domain::undo::resource;
use metastore_messages::admin::{UndoCheckRequest, UndoPut};
use prost::Message;

use super::plan::failed;
use super::report::Report;
use super::running::Running;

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
