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
const LISTINGS_MAX: usize = 5;

impl Restore<'_> {
    /// Restores the requested moment into `target`. Damage is reported only after a new listing has
    /// shown that retention did not cause the failure.
    pub fn run(&self, target: &mut dyn Target) -> Result<Outcome> {
        let mut lock = self.holder.map(|it| ReadLock::new(self.archive, it)).unwrap_or_default();
        let mut catalog = self.first_catalog(&mut lock)?;
        let mut previous_failure = None;
        for _ in 0..LISTINGS_MAX {
            let mut attempt = Attempt::new(self, &catalog);
            let failure = match attempt.run(target, &mut lock) {
                Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::Missing) => {
                    error
                }
                ended => return ended,
            };
            let listed = self.catalog(&mut lock)?;
            let would_fail_again = match attempt.into_first_plan() {
                Some(plan) => has_all(&listed, &plan),
                None => listed == catalog || previous_failure.as_ref() == Some(&failure),
            };
            if would_fail_again {
                return Err(failure);
            }
            catalog = listed;
            previous_failure = Some(failure);
        }
        let message = "retention keeps deleting what the restore needs: allow the restore to \
            write below the prefix, or stop the sidecars";
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    fn catalog(&self, lock: &mut ReadLock) -> Result<Catalog> {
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
        let asked = clocks.now();
        let mut catalog = self.catalog(lock)?;
        let started = clocks.monotonic();
        let is_late = || clocks.elapsed(started) > STORED_WITHIN;
        while !is_late()
            && self.is_about_to_be_stored(&catalog, asked)
            && Attempt::new(self, &catalog).plan().is_err()
        {
            while !is_late() {
                lock.renew();
                clocks.sleep(POLL_INTERVAL);
                if self.retry.run(|| self.archive.has_grown(&catalog))? {
                    break;
                }
            }
            catalog = self.catalog(lock)?;
        }
        Ok(catalog)
    }

    /// Whether the requested moment lies between the last upload and the present, and that upload
    /// is recent enough for the cluster to be running. A revision that is not yet stored is assumed
    /// to have been created by the time `asked`, when the restore began.
    fn is_about_to_be_stored(&self, catalog: &Catalog, asked: Reading) -> bool {
        let now = self.archive.clocks().now();
        let is_beyond =
            |revision| catalog.spans().last().is_some_and(|it| revision > it.last_revision);
        let unix_ms = match self.until {
            Until::Time(unix_ms) => unix_ms,
            Until::Revision(wanted) if is_beyond(wanted) => asked.latest_ms(),
            _ => return false,
        };

        let latest_ms = now.latest_ms().saturating_add(CLOCK_TOLERANCE_MS);
        let heartbeat_ms =
            catalog.heartbeats().iter().map(|it| it.until_ms).rfind(|it| *it <= latest_ms);
        let segment_ms = catalog.segments().next_back().map(|it| it.until_ms);
        let backup_ms = catalog.backups().last().map(|it| it.unix_ms);
        let Some(stored_ms) = segment_ms.max(heartbeat_ms).or(backup_ms) else { return false };
        (stored_ms + 1..=latest_ms).contains(&unix_ms)
            && asked.earliest_ms().saturating_sub(stored_ms) < RUNNING_WITHIN_MS
    }
}

/// Whether `catalog` still contains every backup and segment of `plan`.
fn has_all(catalog: &Catalog, plan: &Plan) -> bool {
    // The plan's segments are sorted like the catalog's, so that one pass over `listed` suffices.
    let mut needed = Sorter::default();
    plan.links.iter().for_each(|link| needed.add(Link::whole(link.segment)));
    let mut listed = catalog.segments();
    plan.backups.iter().all(|it| catalog.backups().binary_search(it).is_ok())
        && needed.finish().iter().all(|link| listed.any(|name| name == link.segment))
}
