//! Chooses the timeline to which a member writes. A timeline is one stored history without a gap.
//!
//! A member usually continues the newest timeline. A *rival* is a copy of the cluster, for example
//! on cloned volumes, that has the same cluster id and writes to the same prefix. If a rival starts
//! a newer timeline, the member stays with its own, so that both histories are stored without a
//! gap. When the rival has been silent for a while, a backup makes the member's history the newest
//! one again.

use std::time::{Duration, Instant};

use metastore_backups::{Archive, Id, Result, has_random_part};
use tracing::debug;

use super::context::Context;
use super::head::Head;
use super::policy::OwnMember;
use super::relation::{Relation, relation};

/// A rival counts as silent if it has stored nothing for this many log intervals.
const SILENT_INTERVALS: u32 = 3;
/// With a short log interval, a rival must have stored nothing for at least this time.
const SILENCE_MIN: Duration = Duration::from_secs(5);

/// The timeline that a member's log was last found to continue.
#[derive(Clone, Copy, Debug)]
struct LastContinued {
    /// Identifies the process of core that had this log.
    boot_id: u64,
    timeline: Id,
}

/// What the sidecar knows about the stored timelines, and about its member's place in them.
#[derive(Debug, Default)]
pub(super) struct Timelines {
    /// The head (the newest objects) of the newest timeline in the object store.
    newest: Head,
    /// When a listing last showed a change of `newest`.
    newest_changed_at: Option<Instant>,
    /// The head of the member's own timeline, while a rival has a newer one.
    overtaken_head: Option<Head>,
    last_continued: Option<LastContinued>,
    /// When a rival was last seen.
    pub(super) rival_seen_at: Option<Instant>,
    /// How the member's log relates to [`Self::head`]. `None`: core could not be asked yet.
    pub(super) relation: Option<Relation>,
}

impl Timelines {
    /// The newest objects of the timeline to which the member writes.
    pub(super) fn head(&self) -> &Head {
        self.overtaken_head.as_ref().unwrap_or(&self.newest)
    }

    pub(super) fn head_mut(&mut self) -> &mut Head {
        self.overtaken_head.as_mut().unwrap_or(&mut self.newest)
    }

    /// The member's own timeline, if an active rival writes to a newer one.
    pub(super) fn own_behind_active_rival(&self, context: &Context, now: Instant) -> Option<Id> {
        let timeline = self.overtaken_head.as_ref()?.timeline()?;
        self.is_newest_active(context, now).then_some(timeline)
    }

    /// Whether a rival has started a newer timeline than the member's.
    pub(super) fn is_overtaken(&self) -> bool {
        self.overtaken_head.is_some()
    }

    /// Whether the cluster has returned to an earlier state, so that its log differs from the
    /// stored one. If the log has continued a stored timeline since core started, the difference is
    /// attributed to a rival instead.
    pub(super) fn has_gone_back(&self, own: &OwnMember) -> bool {
        self.relation == Some(Relation::Differs) && self.continued_timeline(own).is_none()
    }

    /// Whether starting a timeline would only repeat the last attempt, after the member's log was
    /// found to differ from the stored one. This sidecar has already started the newest timeline
    /// from the member's current state, and a rival has continued it. As long as that rival is
    /// active, it would continue the next timeline too.
    pub(super) fn is_new_timeline_futile(
        &self,
        context: &Context,
        own: &OwnMember,
        now: Instant,
    ) -> bool {
        let Some(first) = self.newest.backups.first() else { return false };
        is_started_by_this_sidecar(first.timeline, context)
            && first.index == own.applied_index
            && self.is_newest_active(context, now)
    }

    /// The timeline that the log last continued, unless core has restarted since.
    fn continued_timeline(&self, own: &OwnMember) -> Option<Id> {
        self.last_continued.filter(|it| it.boot_id == own.boot_id).map(|it| it.timeline)
    }

    /// Like [`Self::continued_timeline`], but only if a newer timeline exists.
    fn continued_older_timeline(&self, own: &OwnMember) -> Option<Id> {
        // The ids of timelines ascend, so a smaller id belongs to an older timeline.
        let newest = self.newest.timeline()?;
        self.continued_timeline(own).filter(|it| *it < newest)
    }

    /// Whether the newest timeline has changed recently.
    fn is_newest_active(&self, context: &Context, now: Instant) -> bool {
        let silence =
            context.settings.log_interval.saturating_mul(SILENT_INTERVALS).max(SILENCE_MIN);
        self.newest_changed_at.is_some_and(|at| now - at < silence)
    }

    /// Whether the newest timeline was started, and is still written, by another process with this
    /// member's id. That is the rival's copy of this member. Comparing the logs may not reveal it,
    /// because its first backup may contain only shared history.
    fn is_newest_written_by_copy(&self, context: &Context, own: &OwnMember) -> bool {
        let is_started_by_copy = self.newest.backups.first().is_some_and(|first| {
            first.member.0 == own.id && !is_started_by_this_sidecar(first.timeline, context)
        });
        // Objects with another member's id would show that this cluster continues the timeline.
        let ends_with_own_id = self.newest.uploader() == Some(own.id)
            && self.newest.heartbeat.is_none_or(|it| it.member.0 == own.id);
        is_started_by_copy && ends_with_own_id
    }

    /// Whether a rival writes the newest timeline, given how the member's log relates to it.
    fn has_rival(
        &self,
        context: &Context,
        own: &OwnMember,
        relation_to_newest: Relation,
        now: Instant,
    ) -> bool {
        match relation_to_newest {
            // The stored history has diverged, although this process of core continued it before.
            Relation::Differs => self.continued_timeline(own).is_some(),
            // An active copy of this member writes a newer timeline.
            Relation::Continues => {
                self.continued_older_timeline(own).is_some()
                    && self.is_newest_written_by_copy(context, own)
                    && self.is_newest_active(context, now)
            }
            // The logs cannot be compared, so the previous conclusion stands.
            Relation::Behind | Relation::Gone => self.is_overtaken(),
        }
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
        if context.settings.stores_log() {
            self.choose_timeline(context, archive, own, now)?;
        }
        Ok(())
    }

    /// Decides whether the member writes to the newest timeline or stays with its own, and compares
    /// its log with the chosen one. Nothing changes if core cannot be asked.
    fn choose_timeline(
        &mut self,
        context: &Context,
        archive: &Archive,
        own: &OwnMember,
        now: Instant,
    ) -> Result<()> {
        let Some(relation_to_newest) = try_compare(context, &self.newest) else { return Ok(()) };
        let has_rival = self.has_rival(context, own, relation_to_newest, now);
        if has_rival {
            self.rival_seen_at = Some(now);
        }

        self.overtaken_head = match self.continued_older_timeline(own) {
            Some(timeline) if has_rival => {
                let cached = self.overtaken_head.clone().unwrap_or_default();
                Some(Head::read(archive, Some(timeline), &cached)?)
            }
            _ => None,
        };
        self.relation = match &self.overtaken_head {
            Some(head) => try_compare(context, head),
            None => Some(relation_to_newest),
        };
        if self.relation == Some(Relation::Continues) {
            self.last_continued = self
                .head()
                .timeline()
                .map(|timeline| LastContinued { boot_id: own.boot_id, timeline });
        }
        Ok(())
    }
}

/// Each process of the sidecar puts its random `tag` into the ids of the timelines that it starts.
fn is_started_by_this_sidecar(timeline: Id, context: &Context) -> bool {
    has_random_part(timeline, context.tag)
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
