//! Restores a moment: plans it, and plans again if objects are damaged or were just deleted.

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
/// Retention may delete what a restore has listed, if the restore has no lock.
const LISTINGS_MAX: usize = 5;

impl Restore<'_> {
    /// Damage is reported only if a new listing leads to the same attempt.
    pub fn run(&self, target: &mut dyn Target) -> Result<Outcome> {
        let mut lock = self.holder.map(|it| ReadLock::new(self.archive, it)).unwrap_or_default();
        let mut catalog = self.first_catalog(&mut lock)?;
        let mut earlier = None;
        for _ in 0..LISTINGS_MAX {
            let mut attempt = Attempt::new(self, &catalog);
            let failure = match attempt.run(target, &mut lock) {
                Err(error) if matches!(error.kind, ErrorKind::Damaged | ErrorKind::Missing) => {
                    error
                }
                ended => return ended,
            };
            let listed = self.catalog(&mut lock)?;
            let is_settled = match attempt.into_first_plan() {
                Some(plan) => has_all(&listed, &plan),
                None => listed == catalog || earlier.as_ref() == Some(&failure),
            };
            if is_settled {
                return Err(failure);
            }
            catalog = listed;
            earlier = Some(failure);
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

    /// Waits if a running cluster is about to store the moment.
    fn first_catalog(&self, lock: &mut ReadLock) -> Result<Catalog> {
        let clocks = self.archive.clocks();
        // After a listing that takes minutes, a running cluster would seem to have stopped.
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

    /// A revision was made before the restore was `asked` for it.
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

fn has_all(catalog: &Catalog, plan: &Plan) -> bool {
    // A chain may use its segments in another order than that of the catalog.
    let mut needed = Sorter::default();
    plan.links.iter().for_each(|link| needed.add(Link::whole(link.segment)));
    let mut listed = catalog.segments();
    plan.backups.iter().all(|it| catalog.backups().binary_search(it).is_ok())
        && needed.finish().iter().all(|link| listed.any(|name| name == link.segment))
}
