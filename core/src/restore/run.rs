//! Runs a restore: checks the target directory, loads the source into it, and gives it the identity
//! of a new cluster. `target.rs` contains the steps on disk, and what a crash between them leaves.
//!
//! A restore usually *bumps* the revision: it raises it above every revision that clients may have
//! seen, and counts all history as compacted.

use std::path::Path;

use metastore_domain::role::Standby;
use metastore_domain::{Fault, Machine};

use super::backup;
use super::memory::StateSize;
use super::progress::Progress;
use super::renew::{REVISION_EPOCH_MS, first_unused_revision, random_id, renew};
use super::request::{Request, RestoreSource, Restored};
use super::scratch::Scratch;
use super::sources::{self, Loaded, Origin, Purpose};
use super::target::Target;
use crate::store::columns::FORMAT;
use crate::store::directory::{Directory, Identity, Name};

/// Restores the source into `data_dir`, as the only member of a new cluster. The member gets its
/// name and its URLs at its first start. If the source is refused, `data_dir` is left unchanged.
/// This function blocks.
pub fn run(
    request: &Request,
    data_dir: &Path,
    progress: &dyn Fn(Progress),
) -> Result<Restored, Fault> {
    if request.follows && !RestoreSource::names_running_cluster(&request.source.location) {
        return Err(Fault::setting(
            "--follow requires a running source; give its client URL, such as https://host:2379",
        ));
    }
    sources::refuse_inside(&request.source, data_dir)?;
    if data_dir.metadata().is_ok_and(|it| !it.is_dir()) {
        return Err(Fault::in_use(format!(
            "{}: it is a file, which a restore never replaces; name an empty directory",
            data_dir.display()
        )));
    }
    let lock = data_dir.join(Name::Lock);
    let had_directory = data_dir.exists();
    let had_lock = lock.exists();
    let directory = Directory::take(data_dir)?;
    let restored = run_in(request, &directory, progress);
    if restored.is_err() {
        // Removes what `Directory::take` has created. Errors are ignored, because leftovers are
        // harmless.
        if !had_lock {
            drop(std::fs::remove_file(&lock));
        }
        if !had_directory {
            drop(std::fs::remove_dir(data_dir));
        }
    }
    restored
}

/// Like [`run`], but for a caller that has already locked the directory.
pub fn run_in(
    request: &Request,
    directory: &Directory,
    progress: &dyn Fn(Progress),
) -> Result<Restored, Fault> {
    let target = Target::begin(directory)?;
    let scratch = Scratch { path: &target.scratch(), progress };
    let cluster_id = random_id();
    let member_id = random_id();
    let identity = Identity { format: FORMAT, cluster_id, member_id, name: String::new() };
    match build_store(request, &identity, scratch) {
        Ok(restored) => target.finish(&identity, restored.etcd_members).map(|()| restored),
        Err(fault) => {
            target.abandon();
            Err(fault)
        }
    }
}

/// Loads the source into `scratch`, bumps the revision, and replaces the member list. The store is
/// closed on return.
fn build_store(
    request: &Request,
    identity: &Identity,
    scratch: Scratch<'_>,
) -> Result<Restored, Fault> {
    let Loaded { store, origin, mut warnings } =
        sources::load(&request.source, load_purpose(request), scratch)?;
    // The log of the source may have added to the state that was checked before it was loaded.
    StateSize::of_store(&store)?.check_fits_here()?;
    let Machine { revision: source_revision, standby: standby_role_of_source, .. } =
        store.recover()?.machine;

    let now_ms = crate::clock::unix_ms();
    let bump = if request.follows {
        0
    } else if let Some(requested) = request.bump_revision {
        requested
    } else {
        let in_backups = highest_revision_in_backups(request, &origin, scratch, &mut warnings);
        warnings.extend(wrong_clock_warning(now_ms));
        first_unused_revision(source_revision.max(in_backups), now_ms) - source_revision
    };
    if standby_role_of_source.is_some() && bump == 0 {
        warnings.push(
            "without a bump, the new cluster reuses any revision that the standby's source made \
             and the standby missed; clients that saw one must restart"
                .to_owned(),
        );
    }

    // This replaces the role of the source. The copy of a standby is therefore promoted, unless the
    // request makes it a standby again.
    let standby = match origin.cluster_id {
        Some(id) if request.follows => {
            Some(Standby { source_bump: origin.bump, ..Standby::of(id) })
        }
        Some(_) | None => None,
    };
    let machine = renew(&store, identity.member_id, standby, bump, now_ms)?;
    Ok(Restored {
        cluster_id: identity.cluster_id,
        source_revision,
        unix_ms: origin.unix_ms,
        revision: machine.revision,
        keys: machine.totals.live_rows,
        leases: machine.leases.iter().count(),
        users: machine.auth.tables.users().count(),
        promoted: standby_role_of_source,
        // A source that lists no member counts as a cluster of one.
        etcd_members: origin.etcd_members.max(1),
        warnings,
    })
}

/// Decides how much of the source is loaded. The history is needed only if no bump compacts it.
fn load_purpose(request: &Request) -> Purpose {
    if request.follows {
        Purpose::Standby
    } else if request.bump_revision == Some(0) {
        Purpose::History
    } else {
        Purpose::LiveKeys
    }
}

/// The automatic bump is derived from the clock, so this warns if the clock is certainly wrong.
fn wrong_clock_warning(now_ms: i64) -> Option<String> {
    let warning = "the clock of this host is wrong, so this restore may use the revisions of an \
                   earlier one; set the clock and restore again, or restart all clients";
    (now_ms < REVISION_EPOCH_MS).then(|| warning.to_owned())
}

/// The highest revision in the backups at the source's location. They may include the backups of
/// earlier restores, whose revisions the new one must exceed too.
///
/// Returns 0 if the source is not a backup. If the backups cannot be read, adds a warning and
/// returns 0.
fn highest_revision_in_backups(
    request: &Request,
    origin: &Origin,
    scratch: Scratch<'_>,
    warnings: &mut Vec<String>,
) -> i64 {
    // Among the kinds of source, only a backup has a time.
    let is_backup = origin.unix_ms.is_some();
    if !is_backup {
        return 0;
    }
    backup::highest_revision(&request.source.location, scratch.progress).unwrap_or_else(|fault| {
        warnings.push(format!(
            "the revisions of earlier restores cannot be read, so only this host's clock keeps \
             them from being used again: {fault}"
        ));
        0
    })
}
