//! Collects the facts from which `domain/src/cluster/start/` chooses the next step of a start: the
//! state of the data directory (`Disk`), and what the settings ask for (`StartOptions`). Nothing
//! here writes, or needs the lock of the directory.

use metastore_domain::Fault;
use metastore_domain::cluster::start::{Data, Disk, Pod, Rejoin, StartOptions, ToPromote};
use metastore_messages::data_dir::unconverted_etcd_data;
use metastore_settings::{ClusterState, Settings, force_requires_data, omitted_peers};

use crate::format1;
use crate::server::cluster::force;
use crate::server::pod::recover;
use crate::store::directory::{self, Aside, Incarnation, Name, Stage};
use crate::store::snapshot::was_standby;

/// Reads the state of the data directory. Most facts are marker files that an earlier start or the
/// running member has left. The fields of [`Disk`] say what each one means.
pub(super) fn read_disk(settings: &Settings) -> Disk {
    let path = &settings.member.data_dir;
    let has = |name: Name| path.join(name).exists();
    let incoming = Stage::of(path, Name::Incoming);
    // The error is dropped here. If the start is refused, `explain.rs` repeats the call to get it.
    let (data, incarnation) =
        classify_data(settings).unwrap_or((Data::Unusable, Incarnation::default()));
    Disk {
        data,
        is_creating: has(Name::Creating),
        // These two describe the agreement of the first members to create a cluster together.
        has_agreed_names: incarnation.environment.is_some(),
        agreed: incarnation.agreed,
        is_restoring: has(Name::Restoring),
        is_restored: path.join(Name::State).join(Name::Restored).exists(),
        omits_peers: omitted_peers(settings).is_some(),
        // The guard is a file named `member`, which keeps etcd from starting on this directory.
        has_guard: has(Name::EtcdMember),
        has_etcd_data: data == Data::None && unconverted_etcd_data(path).is_some(),
        is_duplicate: has(Name::Duplicate),
        // These two describe forced recoveries: the last one that was used, and a requested one.
        forced: force::highest_used_number(settings),
        request: recover::read_request(path),
        is_joining: has(Name::Joining),
        rejoin: Aside::of(path).requested(),
        is_setting_aside: has(Name::SettingAside),
        differs: incoming.has(Name::Differs) || incoming.has(Name::Diverged),
        is_damaged: incoming.has(Name::Damaged),
        has_snapshot: incoming.has(Name::Complete),
        to_promote: find_data_to_promote(settings),
    }
}

/// Finds the data of the standby cluster that `METASTORE_FOLLOW_PROMOTE` names by its id. The data
/// may be in use, or an earlier start may have moved it aside for the promotion.
fn find_data_to_promote(settings: &Settings) -> ToPromote {
    let Some(id) = settings.follow.promote else { return ToPromote::Nowhere };
    let path = &settings.member.data_dir;
    let aside = Aside::of(path);
    let is_aside_for_promotion = aside.reason() == Some(Rejoin::Promoted);
    // The data must still be a standby's. If the cluster has taken over from its source meanwhile,
    // the other pods may have newer writes. Unreadable data does not qualify either.
    let is_standby = || was_standby(&path.join(Name::State)).unwrap_or(false);
    if directory::cluster_id(path) == Some(id) && is_standby() {
        ToPromote::InUse
    } else if is_aside_for_promotion && directory::cluster_id(aside.path()) == Some(id) {
        ToPromote::Aside
    } else {
        ToPromote::Nowhere
    }
}

/// Classifies the contents of the data directory, and reads its incarnation, the record that
/// identifies the directory. An error says why the data is unusable.
pub(super) fn classify_data(settings: &Settings) -> Result<(Data, Incarnation), Fault> {
    let path = &settings.member.data_dir;
    let data = match directory::identity_of_any_format(path)? {
        Some(identity) if format1::is_due(path, identity.format) => Data::Old,
        Some(_) => {
            // Unlike the call above, this one fails if the present release cannot use the data.
            directory::identity(path)?;
            Data::Member
        }
        None if [Name::State, Name::Log].iter().any(|it| path.join(it).exists()) => {
            Data::Unfinished
        }
        None => Data::None,
    };
    Ok((data, directory::read_incarnation(path)?.unwrap_or_default()))
}

/// `lists_others` says whether the list of initial members contains other members than this one.
pub(super) fn start_options(settings: &Settings, lists_others: bool) -> StartOptions {
    let pod = settings.pod.as_ref();
    let promotes = settings.follow.promote.is_some();
    StartOptions {
        force: settings.member.force_new_cluster,
        force_needs_data: force_requires_data(settings),
        only_joins: settings.member.initial_cluster_state == ClusterState::Existing || promotes,
        follows: !settings.follow.urls.is_empty(),
        lists_others,
        pod: pod.map(|pod| Pod { ordinal: pod.ordinal, restores: pod.restore.is_some(), promotes }),
    }
}
