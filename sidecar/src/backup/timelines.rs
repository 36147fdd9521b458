//! Chooses the timeline to which a member writes. A timeline is one stored history without a gap.
//!
//! A member usually continues the newest timeline. A *rival* is a copy of the cluster, for example
//! on cloned volumes, that has the same cluster id and writes to the same prefix. If a rival starts
//! a newer timeline, the member stays with its own, so that both histories are stored without a
//! gap. When the rival has been silent for a while, a backup makes the member's history the newest
//! one again.

use std::time::{Duration, Instant};

use metastore_backups::{Archive, Id, Result, is_started_with};
use tracing::debug;

use super::context::Context;
use super::head::Head;
use super::policy::OwnMember;
use super::relation::{Relation, relation};

/// A rival counts as silent if it has stored nothing for this many log intervals.
const SILENT_INTERVALS: u32 = 3;
/// The minimum of that time, for short log intervals.
const SILENT_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Timelines {
    /// The head of the newest timeline in the object store.
    newest: Head,
    newest_changed_at: Option<Instant>,
    /// The member's own timeline, while a rival has the newest one.
    overtaken: Option<Head>,
    followed: Option<Followed>,
    /// When a rival was last seen.
    pub(super) rival_seen_at: Option<Instant>,
    /// How the member's log relates to [`Self::head`]. `None`: core could not be asked yet.
    pub(super) relation: Option<Relation>,
}

/// The timeline that the log of one process of core last continued.
#[derive(Clone, Copy, Debug)]
struct Followed {
    boot_id: u64,
    timeline: Id,
}

impl Timelines {
    /// The newest objects of the timeline to which the member writes.
    pub(super) fn head(&self) -> &Head {
        self.overtaken.as_ref().unwrap_or(&self.newest)
    }

    pub(super) fn head_mut(&mut self) -> &mut Head {
        self.overtaken.as_mut().unwrap_or(&mut self.newest)
    }

    /// The timeline that the member stays with, while a rival writes to the newest one.
    pub(super) fn stays_with(&self, context: &Context, now: Instant) -> Option<Id> {
        let timeline = self.overtaken.as_ref()?.timeline()?;
        self.is_newest_active(context, now).then_some(timeline)
    }

    /// Whether a rival has started a newer timeline than the member's.
    pub(super) fn is_overtaken(&self) -> bool {
        self.overtaken.is_some()
    }

    /// Whether the cluster has returned to an earlier state: its log differs from the stored one,
    /// and this process of core has never continued a stored timeline, so no rival explains that.
    pub(super) fn has_gone_back(&self, own: &OwnMember) -> bool {
        self.relation == Some(Relation::Differs) && self.followed_timeline(own).is_none()
    }

    /// Whether starting another timeline would be futile. This process started the newest one, and
    /// the member has applied nothing since, so the active rival that has continued that timeline
    /// would continue the next one too.
    pub(super) fn would_repeat(&self, context: &Context, own: &OwnMember, now: Instant) -> bool {
        let first =
            self.newest.backups.first().filter(|it| is_started_with(it.timeline, context.tag));
        first.is_some_and(|it| it.index == own.applied_index) && self.is_newest_active(context, now)
    }

    /// The timeline that the log last continued, unless core has restarted since.
    fn followed_timeline(&self, own: &OwnMember) -> Option<Id> {
        self.followed.filter(|it| it.boot_id == own.boot_id).map(|it| it.timeline)
    }

    /// Whether the newest timeline has changed recently.
    fn is_newest_active(&self, context: &Context, now: Instant) -> bool {
        let silence =
            context.settings.log_interval.saturating_mul(SILENT_INTERVALS).max(SILENT_AFTER);
        self.newest_changed_at.is_some_and(|at| now - at < silence)
    }

    /// Whether a copy of this member, with the same member id, writes the newest timeline.
    /// Comparing the logs may not reveal that, because the copy's first backup may contain only
    /// shared history.
    fn is_newest_of_a_copy(&self, context: &Context, own: &OwnMember) -> bool {
        let is_started_by_a_copy = self.newest.backups.first().is_some_and(|first| {
            first.member.0 == own.id && !is_started_with(first.timeline, context.tag)
        });
        // If other members of this cluster continue that timeline, it is the cluster's.
        is_started_by_a_copy
            && self.newest.uploader() == Some(own.id)
            && self.newest.heartbeat.is_none_or(|it| it.member.0 == own.id)
    }

    /// Lists the object store, and compares it with the member's log.
    pub(super) fn refresh(
        &mut self,
        context: &Context,
        archive: &Archive,
        own: &OwnMember,
    ) -> Result<()> {
        let newest = Head::read(archive, None, &self.newest)?;
        let now = archive.clocks().monotonic();
        if newest != self.newest {
            self.newest = newest;
            self.newest_changed_at = Some(now);
        }
        if !context.settings.stores_log() {
            return Ok(());
        }

        let Some(to_newest) = try_compare(context, &self.newest) else { return Ok(()) };
        let followed = self.followed_timeline(own);
        // The ids of timelines ascend, so a smaller id belongs to an older timeline.
        let followed_if_older = followed.filter(|it| Some(*it) < self.newest.timeline());
        let is_of_a_copy = self.is_newest_of_a_copy(context, own);
        let is_rival = match to_newest {
            // The stored history has diverged, although this process of core continued it before.
            Relation::Differs => followed.is_some(),
            // An active copy of this member writes a newer timeline.
            Relation::Continues => {
                followed_if_older.is_some() && is_of_a_copy && self.is_newest_active(context, now)
            }
            // The logs cannot be compared, so the previous conclusion stands.
            Relation::Behind | Relation::Gone => self.overtaken.is_some(),
        };
        if is_rival {
            self.rival_seen_at = Some(now);
        }

        self.overtaken = match followed_if_older {
            Some(timeline) if is_rival => {
                let known = self.overtaken.clone().unwrap_or_default();
                Some(Head::read(archive, Some(timeline), &known)?)
            }
            _ => None,
        };
        self.relation = match &self.overtaken {
            Some(overtaken) => try_compare(context, overtaken),
            None => Some(to_newest),
        };
        if self.relation == Some(Relation::Continues) {
            self.followed =
                self.head().timeline().map(|timeline| Followed { boot_id: own.boot_id, timeline });
        }
        Ok(())
    }
}

/// How the member's log relates to `head`, or `None` if core cannot be asked.
fn try_compare(context: &Context, head: &Head) -> Option<Relation> {
    match relation(&*context.member, head) {
        Ok(relation) => Some(relation),
        Err(error) => {
            // Probes and warnings report a core that does not respond.
            debug!(%error, "the sidecar cannot read core's log");
            None
        }
    }
}
