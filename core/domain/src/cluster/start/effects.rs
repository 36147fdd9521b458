//! What each step changes. A start reads the disk again, and needs only [`Known::note`]. The walk
//! of all states and `validate --explain` predict the disk, too.

use super::facts::{Data, Disk, Facts, Known, Rejoin, Request, ToPromote};
use super::step::Step;

impl Known {
    /// Remembers that the step was performed. A step that asks stores its answer itself.
    pub fn note(&mut self, step: &Step) {
        match step {
            Step::Guard => self.has_tried_guard = true,
            Step::Listen => self.is_listening = true,
            Step::CheckCluster => self.has_checked_cluster = true,
            Step::Repair => self.has_tried_repair = true,
            Step::Prepare => self.is_prepared = true,
            Step::Force => self.has_forced = true,
            Step::BeginPromotion => self.is_prepared = false,
            Step::Wait(_)
            | Step::Agree(_)
            | Step::Join(_)
            | Step::Restore
            | Step::Copy
            | Step::Promote => {
                (self.siblings, self.listed) = (None, None);
                // The data that a member gets by joining is that of its siblings' cluster.
                self.has_checked_cluster = matches!(step, Step::Join(_));
            }
            _ => {}
        }
    }
}

impl Facts {
    /// Changes the facts as the step does if it succeeds.
    pub fn assume(&mut self, step: &Step) {
        self.known.note(step);
        let disk = &mut self.disk;
        match step {
            Step::KeepDamaged => disk.rejoin = None,
            Step::SetAside(_) => {
                let Disk { is_restoring, has_guard, has_etcd_data, request, .. } = *disk;
                let is_joining = true;
                let is_promoted = disk.rejoin == Some(Rejoin::Promoted);
                *disk = Disk {
                    is_restoring,
                    has_guard,
                    has_etcd_data,
                    request,
                    is_joining,
                    to_promote: if is_promoted { ToPromote::Aside } else { ToPromote::Nowhere },
                    ..Disk::default()
                };
            }
            Step::DiscardUnfinished => (disk.data, disk.is_restored) = (Data::None, false),
            Step::FinishCreation => disk.is_creating = false,
            Step::Migrate => disk.data = Data::Member,
            Step::Guard => disk.has_guard = true,
            Step::DiscardRestore => disk.is_restoring = false,
            Step::RecordForce => disk.forced = self.wishes.force,
            Step::RecordRecovery | Step::DropRequest => disk.request = Request::None,
            Step::NameMembers => {
                disk.is_restored = false;
                disk.is_restoring = false;
                disk.omits_peers = false;
            }
            Step::Agree(list) => (disk.agreed, disk.has_agreed_names) = (list.clone(), true),
            Step::MarkJoining => disk.is_joining = true,
            Step::BeginPromotion => disk.rejoin = Some(Rejoin::Promoted),
            Step::Join(_) | Step::Create(_) | Step::Restore | Step::Copy | Step::Promote => {
                (disk.data, disk.is_creating) = (Data::Member, false);
                (disk.agreed, disk.has_agreed_names) = (Vec::new(), false);
                disk.is_restored = step.restores();
                if disk.is_restored {
                    (disk.differs, disk.is_damaged, disk.has_snapshot) = (false, false, false);
                    disk.is_joining = false;
                }
                disk.has_guard = true;
            }
            Step::Replace | Step::Repair => disk.has_snapshot = true,
            Step::Prepare => disk.is_joining &= self.wishes.pod.is_none(),
            Step::Install => {
                (disk.differs, disk.is_damaged, disk.has_snapshot) = (false, false, false);
            }
            Step::ClearMarkers => {
                (disk.differs, disk.is_damaged, disk.is_duplicate) = (false, false, false);
            }
            _ => {}
        }
    }
}
