//! How each step of a member's start changes the facts from which the next step is chosen.
//!
//! A real start reads the disk again after each step, so it needs only [`Known::note`]. The test
//! that visits all states and `validate --explain` perform no steps, so they use [`Facts::assume`],
//! which also predicts the changes on the disk.

use super::facts::{Data, Disk, Facts, Known, Rejoin, Request, ToPromote};
use super::step::StartStep;

impl Known {
    /// Records that `step` was performed. For a step that asks other members, the caller stores the
    /// responses.
    pub fn note(&mut self, step: &StartStep) {
        match step {
            StartStep::Guard => self.has_tried_guard = true,
            StartStep::Listen => self.is_listening = true,
            StartStep::CheckCluster => self.has_checked_cluster = true,
            StartStep::Repair => self.has_tried_repair = true,
            StartStep::Prepare => self.is_prepared = true,
            StartStep::Force => self.has_forced = true,
            // The data is about to be replaced, so `Prepare` runs again.
            StartStep::BeginPromotion => self.is_prepared = false,
            StartStep::Wait(_)
            | StartStep::Agree(_)
            | StartStep::Join(_)
            | StartStep::Restore
            | StartStep::Copy
            | StartStep::Promote => {
                // The other members' responses are stale after these steps.
                self.siblings = None;
                self.listed = None;
                // A member that has just joined has the data of its siblings' cluster, so it need
                // not check that again.
                self.has_checked_cluster = matches!(step, StartStep::Join(_));
            }
            _ => {}
        }
    }
}

impl Facts {
    /// Changes the facts as the step does if it succeeds.
    pub fn assume(&mut self, step: &StartStep) {
        self.known.note(step);
        let disk = &mut self.disk;
        match step {
            // The request to set the data aside is withdrawn.
            StartStep::KeepDamaged => disk.rejoin = None,
            StartStep::SetAside(_) => *disk = after_setting_aside(disk),
            StartStep::DiscardUnfinished => {
                disk.data = Data::None;
                disk.is_restored = false;
            }
            StartStep::FinishCreation => disk.is_creating = false,
            StartStep::Migrate => disk.data = Data::Member,
            StartStep::Guard => disk.has_guard = true,
            StartStep::DiscardRestore => disk.is_restoring = false,
            StartStep::RecordForce => disk.forced = self.wishes.force,
            StartStep::RecordRecovery | StartStep::DropRequest => disk.request = Request::None,
            StartStep::NameMembers => {
                disk.is_restored = false;
                disk.is_restoring = false;
                disk.omits_peers = false;
            }
            StartStep::Agree(list) => {
                disk.agreed = list.clone();
                disk.has_agreed_names = true;
            }
            StartStep::MarkJoining => disk.is_joining = true,
            StartStep::BeginPromotion => disk.rejoin = Some(Rejoin::Promoted),
            StartStep::Join(_)
            | StartStep::Create(_)
            | StartStep::Restore
            | StartStep::Copy
            | StartStep::Promote => assume_new_data(disk, step),
            // Both steps only fetch a snapshot. `Install` then replaces the data with it.
            StartStep::Replace | StartStep::Repair => disk.has_snapshot = true,
            StartStep::Prepare if self.wishes.pod.is_some() => disk.is_joining = false,
            StartStep::Install => clear_incoming(disk),
            StartStep::ClearMarkers => {
                disk.differs = false;
                disk.is_damaged = false;
                disk.is_duplicate = false;
            }
            _ => {}
        }
    }
}

/// Changes `disk` as a `step` does that fills an empty directory with the data of a member.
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
/// no data, and is marked as joining.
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
