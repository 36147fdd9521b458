//! Which timeline a member writes to, if a copy of its cluster writes to the same prefix.
//!
//! A member usually follows the newest timeline. If a rival with the same cluster id starts a newer
//! one, the member stays with its own, so that each history is stored without a gap. When the rival
//! has been silent for a while, a backup makes this history the newest one again.

use std::time::{Duration, Instant};

use metastore_backups::{Archive, Id, Result, is_started_with};
use tracing::debug;

use super::context::Context;
use super::head::Head;
use super::policy::Own;
use super::relation::{Relation, relation};

/// A rival is silent after three log intervals, but not before this time.
const SILENT_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Timelines {
    newest: Head,
    /// When `newest` last changed.
    changed: Option<Instant>,
    /// The member's own timeline, while a rival has the newest one.
    older: Option<Head>,
    followed: Option<Followed>,
    /// When a rival was last seen.
    pub(super) rivalled: Option<Instant>,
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
    pub(super) fn head(&self) -> &Head {
        self.older.as_ref().unwrap_or(&self.newest)
    }

    pub(super) fn head_mut(&mut self) -> &mut Head {
        self.older.as_mut().unwrap_or(&mut self.newest)
    }

    /// The timeline that the member stays with, while a rival writes to the newest one.
    pub(super) fn stays_with(&self, context: &Context, now: Instant) -> Option<Id> {
        let timeline = self.older.as_ref()?.timeline()?;
        self.is_active(context, now).then_some(timeline)
    }

    pub(super) fn is_overtaken(&self) -> bool {
        self.older.is_some()
    }

    /// Whether the member has gone back to before what is stored, with no rival in sight.
    pub(super) fn has_gone_back(&self, own: &Own) -> bool {
        self.relation == Some(Relation::Differs) && self.followed(own).is_none()
    }

    /// Whether the rival would continue a new timeline as it has the last one of this process: the
    /// member has no entry that the rival lacks.
    pub(super) fn would_repeat(&self, context: &Context, own: &Own, now: Instant) -> bool {
        let first =
            self.newest.backups.first().filter(|it| is_started_with(it.timeline, context.tag));
        first.is_some_and(|it| it.index == own.applied_index) && self.is_active(context, now)
    }

    fn followed(&self, own: &Own) -> Option<Id> {
        self.followed.filter(|it| it.boot_id == own.boot_id).map(|it| it.timeline)
    }

    /// Whether the newest timeline has changed recently.
    fn is_active(&self, context: &Context, now: Instant) -> bool {
        let silence = context.settings.log_interval.saturating_mul(3).max(SILENT_AFTER);
        self.changed.is_some_and(|at| now - at < silence)
    }

    /// Whether a copy of this member, which has the same id, writes the newest timeline. The copy's
    /// first backup may be of the history that both share.
    fn is_newest_of_a_copy(&self, context: &Context, own: &Own) -> bool {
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
        own: &Own,
    ) -> Result<()> {
        let newest = Head::read(archive, None, &self.newest)?;
        let now = archive.clocks().monotonic();
        if newest != self.newest {
            self.newest = newest;
            self.changed = Some(now);
        }
        if !context.settings.stores_log() {
            return Ok(());
        }

        let compare = |head: &Head| match relation(&*context.member, head) {
            Ok(relation) => Some(relation),
            Err(error) => {
                // Probes and warnings report a core that does not respond.
                debug!(%error, "the sidecar cannot read core's log");
                None
            }
        };
        let Some(to_newest) = compare(&self.newest) else { return Ok(()) };
        let followed = self.followed(own);
        let older = followed.filter(|it| Some(*it) < self.newest.timeline());
        let is_of_a_copy = self.is_newest_of_a_copy(context, own);
        let is_rival = match to_newest {
            Relation::Differs => followed.is_some(),
            Relation::Continues => older.is_some() && is_of_a_copy && self.is_active(context, now),
            Relation::Behind | Relation::Gone => self.older.is_some(),
        };
        if is_rival {
            self.rivalled = Some(now);
        }

        self.older = match older {
            Some(timeline) if is_rival => {
                let known = self.older.clone().unwrap_or_default();
                Some(Head::read(archive, Some(timeline), &known)?)
            }
            _ => None,
        };
        self.relation = match &self.older {
            Some(older) => compare(older),
            None => Some(to_newest),
        };
        if self.relation == Some(Relation::Continues) {
            self.followed =
                self.head().timeline().map(|timeline| Followed { boot_id: own.boot_id, timeline });
        }
        Ok(())
    }
}
