//! The outer loop of a restore. It lists the stored objects and makes an attempt. If objects are
//! missing or damaged, it lists them again, because retention may just have deleted them.

use std::time::Duration;

use super::attempt::Attempt;
use super::request::{Outcome, Restore, Target};
use crate::clock::{CLOCK_TOLERANCE_MS, Reading};
use crate::error::{Error, ErrorKind, Result};
use crate::moment::Until;
use crate::rules::catalog::Catalog;
use crate::rules::links::{Link, Sorter};
use crate::rules::plan::Plan;
use crate::store::lock::ReadLock;

/// How long a restore waits for a running cluster to store a moment that has just passed.
const STORED_WITHIN: Duration = Duration::from_secs(15);
/// A cluster may be running if it has stored something within this time.
const RUNNING_WITHIN_MS: i64 = 30_000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The restore gives up after this many attempts. If it holds no lock, retention may keep deleting
/// the objects that it has listed.
const ATTEMPTS_MAX: usize = 5;

impl Restore<'_> {
    /// Restores the requested moment into `target`. Damage is reported only after a new listing has
    /// shown that retention did not cause the failure.
    pub fn run(&self, target: &mut dyn Target) -> Result<Outcome> {
        // Without a holder, the default value stands in for the lock, and locks nothing.
        let mut lock = self.holder.map(|it| ReadLock::new(self.archive, it)).unwrap_or_default();
        let mut catalog = self.first_catalog(&mut lock)?;
        let mut previous_failure = None;
        for _ in 0..ATTEMPTS_MAX {
            let mut attempt = Attempt::new(self, &catalog);
            let failure = match attempt.run(target, &mut lock) {
                Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::Missing) => {
                    error
                }
                ended => return ended,
            };
            let relisted = self.list_objects(&mut lock)?;
            let would_fail_again = match attempt.into_first_plan() {
                // An attempt plans again when an object is unusable. If all objects of its first
                // plan still exist, retention did not cause the failure.
                Some(plan) => has_all(&relisted, &plan),
                // Planning itself failed. It is repeated only if the listing has changed, and the
                // failure is a new one.
                None => relisted == catalog || previous_failure.as_ref() == Some(&failure),
            };
            if would_fail_again {
                return Err(failure);
            }
            catalog = relisted;
            previous_failure = Some(failure);
        }
        let message = "retention keeps deleting what the restore needs: allow the restore to \
            write below the prefix, or stop the sidecars";
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    fn list_objects(&self, lock: &mut ReadLock) -> Result<Catalog> {
        let mut renew = || {
            lock.renew();
            Ok(())
        };
        self.retry.run(|| self.archive.catalog_with(&mut renew))
    }

    /// Lists the stored objects. If a running cluster is about to upload the requested moment, this
    /// waits up to [`STORED_WITHIN`] for it.
    fn first_catalog(&self, lock: &mut ReadLock) -> Result<Catalog> {
        let clocks = self.archive.clocks();
        // The time is taken before the listing, which may last minutes. Compared with a later time,
        // the last upload would look old, and a running cluster would seem to have stopped.
        let requested_at = clocks.now();
        let mut catalog = self.list_objects(lock)?;
        let waiting_since = clocks.monotonic();
        let has_timed_out = || clocks.elapsed(waiting_since) > STORED_WITHIN;
        while !has_timed_out()
            && self.is_about_to_be_stored(&catalog, requested_at)
            && !self.is_restorable_from(&catalog)
        {
            self.wait_for_upload(&catalog, lock, has_timed_out)?;
            catalog = self.list_objects(lock)?;
        }
        Ok(catalog)
    }

    fn is_restorable_from(&self, catalog: &Catalog) -> bool {
        Attempt::new(self, catalog).plan().is_ok()
    }

    /// Polls the object store until it contains more than `catalog`, or until `has_timed_out`.
    fn wait_for_upload(
        &self,
        catalog: &Catalog,
        lock: &mut ReadLock,
        has_timed_out: impl Fn() -> bool,
    ) -> Result<()> {
        while !has_timed_out() {
            lock.renew();
            self.archive.clocks().sleep(POLL_INTERVAL);
            if self.retry.run(|| self.archive.has_grown(catalog))? {
                break;
            }
        }
        Ok(())
    }

    /// Whether a running cluster is likely to upload the requested moment soon. `requested_at` is
    /// the time at which the restore began. If the request names a revision that is not yet stored,
    /// that revision is assumed to have been created at that time.
    fn is_about_to_be_stored(&self, catalog: &Catalog, requested_at: Reading) -> bool {
        let now = self.archive.clocks().now();
        let is_after_last_stored =
            |revision| catalog.spans().last().is_some_and(|it| revision > it.last_revision);
        let wanted_ms = match self.until {
            Until::Time(unix_ms) => unix_ms,
            Until::Revision(wanted) if is_after_last_stored(wanted) => requested_at.latest_ms(),
            _ => return false,
        };

        // Clocks are uncertain, so each comparison uses the bound that favours waiting.
        let present_max_ms = now.latest_ms().saturating_add(CLOCK_TOLERANCE_MS);
        let Some(stored_ms) = stored_until_ms(catalog, present_max_ms) else { return false };
        let upload_age_ms = requested_at.earliest_ms().saturating_sub(stored_ms);
        let is_stored = wanted_ms <= stored_ms;
        let is_in_future = wanted_ms > present_max_ms;
        let may_be_running = upload_age_ms < RUNNING_WITHIN_MS;
        !is_stored && !is_in_future && may_be_running
    }
}

/// Returns the time up to which the log is stored, according to the last segment or the last
/// heartbeat. If there is neither, this returns the time of the last backup. Heartbeats that are
/// dated after `present_max_ms` are ignored.
fn stored_until_ms(catalog: &Catalog, present_max_ms: i64) -> Option<i64> {
    let heartbeat_ms =
        catalog.heartbeats().iter().map(|it| it.until_ms).rfind(|it| *it <= present_max_ms);
    let segment_ms = catalog.segments().next_back().map(|it| it.until_ms);
    let backup_ms = catalog.backups().last().map(|it| it.unix_ms);
    segment_ms.max(heartbeat_ms).or(backup_ms)
}

/// Whether `catalog` still contains every backup and segment of `plan`.
fn has_all(catalog: &Catalog, plan: &Plan) -> bool {
    // Sort the plan's segments into the catalog's order, so that one pass over `listed` suffices.
    // The sorter accepts only links, which are references to segments.
    let mut needed = Sorter::default();
    for link in plan.links.iter() {
        needed.add(Link::of_whole_segment(link.segment));
    }
    let mut listed = catalog.segments();
    plan.backups.iter().all(|it| catalog.backups().binary_search(it).is_ok())
        && needed.finish().iter().all(|link| listed.any(|name| name == link.segment))
}
