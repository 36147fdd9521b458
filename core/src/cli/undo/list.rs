//! Runs `undo --list`, which finds the deletions under a prefix in the running store's history or
//! in a copy, such as its backups. The deletions are grouped into *bursts*: series of deletes
//! without a long pause.

use metastore_core::restore::{self, Covered, Progress, Stage};
use metastore_domain::Fault;
use metastore_domain::machine::marks;
use metastore_domain::undo::{Bursts, Deletion, DeletionKind, Moment, Scope};
use metastore_messages::admin as pb;

use super::arguments::{NAME, Undo};
use super::listing::{Clock, Listing};
use super::running::RunningCore;
use super::source::own_backups;
use crate::cli::admin_call;
use crate::cli::execution::warn;

impl Undo {
    pub(super) fn list(
        &self,
        scope: &Scope,
        progress: &dyn Fn(Progress),
    ) -> Result<Listing, Fault> {
        // With `--from`, the command needs no running core.
        if self.from.is_some() {
            return self.list_copy(scope, None, progress);
        }
        let settings = admin_call::required_settings()?;
        let core = RunningCore { socket: &settings.admin.socket, scope };
        let backups = own_backups(&settings, core.state()?.cluster_id);
        // A time also selects a copy, which is then the store's own backups.
        if self.is_from_copy() {
            return self.list_copy(scope, backups, progress);
        }
        let mut listing = self.list_history(&core, progress)?;
        listing.backups_command =
            backups.map(|backups| self.suggested_command(Some(&backups), None));
        Ok(listing)
    }

    fn list_copy(
        &self,
        scope: &Scope,
        own_backups: Option<String>,
        progress: &dyn Fn(Progress),
    ) -> Result<Listing, Fault> {
        let (source, temporary_directory) = self.source(own_backups)?;
        // The times in a copy are taken as exact.
        let time_error_ms = 0;
        let mut bursts = Bursts::new(self.limit as usize, self.include_leased, time_error_ms);
        let covered = restore::list_deletions(
            &source,
            self.since,
            scope,
            &mut bursts,
            temporary_directory,
            progress,
        )
        .map_err(|fault| self.with_advice_to_use_from(fault))?;
        warn(NAME, &covered.warnings);
        let command = |revision| self.undo_line(Some(&source.location), revision);
        Ok(Listing::new(&scope.prefix, &covered, &bursts, Clock::TimeOfDay, &command))
    }

    fn list_history(
        &self,
        core: &RunningCore<'_>,
        progress: &dyn Fn(Progress),
    ) -> Result<Listing, Fault> {
        // The history has no exact times. The store only marks its newest revision at this
        // interval, so a deletion's time can be wrong by that much.
        let time_error_ms = marks::INTERVAL_MS.unsigned_abs();
        let mut bursts = Bursts::new(self.limit as usize, self.include_leased, time_error_ms);
        let mut page = core.deletions(None)?;
        // Without a compaction, the history begins at revision 1.
        let mut first = page.compacted_revision.max(1);
        // The last revision is fixed now, because clients may write faster than the command reads.
        let last = self.to_revision.unwrap_or(page.revision).min(page.revision);
        let mut read_bytes = 0;
        let mut warnings = Vec::new();
        loop {
            read_bytes += page.read_bytes;
            // The total is not known in advance.
            progress(Progress { stage: Stage::Scanning, done: read_bytes, total: 0 });
            for listed in page.deletions.iter().filter(|listed| listed.revision <= last) {
                bursts.add(&deletion(listed), listed.mark_ms);
            }
            let Some(next) = page.next.filter(|next| next.revision <= last) else { break };
            page = core.deletions(Some(next))?;
            if page.compacted_revision >= next.revision {
                // A compaction has overtaken the command. The deletions that were found so far can
                // no longer be undone from the history, so they are discarded.
                bursts.clear();
                first = page.compacted_revision;
                warnings =
                    vec![format!("the history up to revision {first} was compacted meanwhile")];
            }
        }
        if last < first {
            return Err(Fault::setting(format!(
                "revision {last} is compacted, and the history begins at {first}; name backups or a \
                 snapshot with --from"
            )));
        }
        let untimed = |revision| Moment { revision, time_ms: None };
        warn(NAME, &warnings);
        let covered = Covered { first: untimed(first), last: untimed(last), warnings };
        let clock = Clock::Steady { now_ms: page.now_ms };
        let command = |revision| self.undo_line(None, revision);
        Ok(Listing::new(&core.scope.prefix, &covered, &bursts, clock, &command))
    }

    /// The command line of a dry run that goes back to `revision`.
    fn undo_line(&self, source: Option<&str>, revision: i64) -> String {
        Self { list: false, json: false, ..self.clone() }.suggested_command(source, Some(revision))
    }
}

fn deletion(listed: &pb::Deletion) -> Deletion {
    let kind = match listed.kind() {
        pb::deletion::Kind::Deleted => DeletionKind::Deleted,
        pb::deletion::Kind::Marked => DeletionKind::Marked,
        pb::deletion::Kind::Finalized => DeletionKind::Finalized,
    };
    Deletion {
        key: listed.key.clone(),
        revision: listed.revision,
        kind,
        has_lease: listed.has_lease,
    }
}
