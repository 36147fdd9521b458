//! A copy of a source in a temporary directory, which `inspect` and `undo` read.

use std::path::Path;

use metastore_domain::{Fault, FaultKind, Machine};

use super::progress::Progress;
use super::request::RestoreSource;
use super::scratch::Scratch;
use super::sources::{self, Loaded, Origin, Purpose};
use super::temporary::Temporary;
use crate::store::Store;

#[derive(Debug)]
pub struct SourceCopy {
    pub origin: Origin,
    pub machine: Machine,
    /// Sentences for the operator, about data that may be missing.
    pub warnings: Vec<String>,
    pub(super) store: Store,
    location: String,
    /// After `store`, which must be closed before its directory is removed.
    temporary: Temporary,
}

/// Creates the directory for the copy of `source` in `parent`.
pub fn temporary_for(source: &RestoreSource, parent: &Path) -> Result<Temporary, Fault> {
    let refusal = |why: &str| {
        Fault::setting(format!("{} {why}; name another directory with --scratch", parent.display()))
    };
    let absolute = parent.canonicalize().map_err(|_missing| refusal("does not exist"))?;
    let source = sources::local(source)?.and_then(|it| it.canonicalize().ok());
    if source.is_some_and(|it| absolute.starts_with(it)) {
        return Err(refusal("is inside the source"));
    }
    Temporary::new(parent, "metastore-inspect-")
}

/// Writes only to `temporary`, which is removed with the copy. Blocks.
pub(super) fn copy(
    source: &RestoreSource,
    temporary: Temporary,
    progress: &dyn Fn(Progress),
) -> Result<SourceCopy, Fault> {
    let (path, location) = (temporary.path.as_path(), source.location.clone());
    let explain = |fault| explained(fault, path, &location);
    let Loaded { store, origin, warnings } =
        sources::load(source, Purpose::Inspection, Scratch { path, progress }).map_err(explain)?;
    let machine = store.recover().map_err(explain)?.machine;
    Ok(SourceCopy { origin, machine, warnings, store, location, temporary })
}

impl SourceCopy {
    pub(super) fn blame_source(&self, fault: Fault) -> Fault {
        explained(fault, &self.temporary.path, &self.location)
    }
}

pub(super) fn explained(mut fault: Fault, copy: &Path, source: &str) -> Fault {
    match fault.kind {
        FaultKind::NoBackup => fault.detail += ", and is not a data directory of etcd or metastore",
        // The damaged file is the source's.
        FaultKind::Corrupt | FaultKind::DamagedRows => {
            fault.detail = fault.detail.replace(&*copy.to_string_lossy(), source);
        }
        FaultKind::CoreIsRunning => {
            return fault
                .with_remedy("`metastore-sidecar usage` shows the prefixes of a running core");
        }
        _ => {}
    }
    fault
}
