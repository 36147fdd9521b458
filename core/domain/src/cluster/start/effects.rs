//! How each step of a member's start changes the facts from which the next step is chosen.
//!
//! The [`Facts`] include the contents of the data directory ([`Disk`]), and what this process has
//! done and learned ([`StartProgress`]). Most flags of [`Disk`] stand for a marker file. `facts.rs`
//! describes each fact, and `step.rs` each step.
//!
//! A real start reads the disk again after each step, so it needs only [`StartProgress::note`]. The
//! test that visits all states and `validate --explain` perform no steps, so they use
//! [`Facts::assume`], which also predicts the changes on the disk.

use super::facts::{Data, Disk, Facts, RecoveryRequest, Rejoin, StartProgress, ToPromote};
use super::step::StartStep;

impl StartProgress {
    /// Records that `step` was performed. For a step that asks other members, the caller stores the
    /// responses.
    pub fn note(&mut self, step: &StartStep) {
        match step {
            StartStep::Guard => self.has_tried_guard = true,
            StartStep::AwaitCalls => self.has_awaited_calls = true,
            StartStep::Listen => self.is_listening = true,
            StartStep::CheckCluster => self.has_checked_cluster = true,
            StartStep::Repair => self.has_tried_repair = true,
            StartStep::Prepare => self.is_prepared = true,
            StartStep::Force => self.has_forced = true,
            // The data is about to be replaced, so `Prepare` runs again.
            StartStep::BeginPromotion => self.is_prepared = false,
            // A member that has just joined has the data of its siblings' cluster, so it need not
            // check that it belongs to that cluster.
            StartStep::Join(_) => {
                self.forget_responses();
                self.has_checked_cluster = true;
            }
            StartStep::Wait(_)
            | StartStep::Agree(_)
            | StartStep::Restore
            | StartStep::Copy
            | StartStep::Promote => {
                self.forget_responses();
                self.has_checked_cluster = false;
            }
            // The other steps leave no record in the process.
            _ => {}
        }
    }

    /// Discards the other members' responses, which are stale after a step that waits or that
    /// changes this member's state.
    fn forget_responses(&mut self) {
        self.siblings = None;
        self.listed = None;
        self.may_begin_empty = None;
    }
}

impl Facts {
    /// Changes the facts as the step does if it succeeds.
    pub fn assume(&mut self, step: &StartStep) {
        self.progress.note(step);
        let disk = &mut self.disk;
        match step {
            // Steps that give up the data, or decide to keep it. `rejoin` is the request to move
            // the data into `set-aside/`.
            StartStep::BeginPromotion => disk.rejoin = Some(Rejoin::Promoted),
            StartStep::KeepDamaged => disk.rejoin = None,
            StartStep::SetAside(_) => *disk = after_setting_aside(disk),

            // Steps that clean up after an interrupted start.
            StartStep::DiscardUnfinished => {
                disk.data = Data::None;
                disk.is_restored = false;
            }
            StartStep::FinishCreation => disk.is_creating = false,
            StartStep::DiscardRestore => disk.is_restoring = false,

            // Steps that use up a request for a forced recovery, so that it works only once.
            StartStep::RecordForce => disk.forced = self.options.force,
            StartStep::RecordRecovery | StartStep::DropRequest => {
                disk.request = RecoveryRequest::None;
            }

            // Steps by which a member without data gets some.
            StartStep::Agree(incarnations) => {
                disk.agreed = incarnations.clone();
                disk.has_agreed_names = true;
            }
            StartStep::MarkJoining => disk.is_joining = true,
            StartStep::Join(_)
            | StartStep::Create(_)
            | StartStep::Restore
            | StartStep::Copy
            | StartStep::Promote => assume_new_data(disk, step),
            // This turns restored data into a new cluster, which completes the restore.
            StartStep::NameMembers => {
                disk.is_restored = false;
                disk.is_restoring = false;
                disk.omits_peers = false;
            }

            // Steps that replace wrong or damaged data. The first two only fetch a snapshot, and
            // `Install` then replaces the data with it.
            StartStep::Replace | StartStep::Repair => disk.has_snapshot = true,
            StartStep::Install => clear_incoming(disk),
            StartStep::ClearMarkers => {
                disk.differs = false;
                disk.is_damaged = false;
                disk.is_duplicate = false;
            }

            // Steps that make the directory ready for use.
            StartStep::Migrate => disk.data = Data::Member,
            StartStep::Guard => disk.has_guard = true,
            // A member that has its data no longer needs the marker `JOINING`.
            StartStep::Prepare => disk.is_joining = false,
            StartStep::AskSidecar => self.progress.may_begin_empty = Some(true),

            // The other steps change none of the facts about the disk.
            _ => {}
        }
    }
}

/// Predicts the effect of `step`, which fills an empty directory with the data of a member.
fn assume_new_data(disk: &mut Disk, step: &StartStep) {
    disk.data = Data::Member;
    disk.is_creating = false;
    disk.has_guard = true;
    // The agreement to bootstrap is needed only while there is no data.
    disk.agreed = Vec::new();
    disk.has_agreed_names = false;
    disk.is_restored = step.restores();
    if disk.is_restored {
        clear_incoming(disk);
        disk.is_joining = false;
    }
}

/// Clears the facts that come from `incoming/`: the received snapshot, and the markers that ask for
/// one.
fn clear_incoming(disk: &mut Disk) {
    disk.differs = false;
    disk.is_damaged = false;
    disk.has_snapshot = false;
}

/// The state of the directory after its data has been moved into `set-aside/`. The member then has
/// no data, and is marked as joining. If the data was moved in order to promote a standby,
/// `to_promote` records where it is now.
fn after_setting_aside(disk: &Disk) -> Disk {
    let Disk { is_restoring, has_guard, has_etcd_data, request, .. } = *disk;
    let is_promoted = disk.rejoin == Some(Rejoin::Promoted);
    Disk {
        is_restoring,
        has_guard,
        has_etcd_data,
        request,
        is_joining: true,
        to_promote: if is_promoted { ToPromote::Aside } else { ToPromote::Nowhere },
        ..Disk::default()
    }
}
