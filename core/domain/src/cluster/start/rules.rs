//! The rules that choose the next step of a starting member. The first rule that applies gives the
//! step. The caller performs it, reads the facts again, and asks for the next one.
//!
//! The facts have three parts: `disk` is the contents of the data directory, `options` is what the
//! settings ask for, and `progress` is what this process has done or learned. A member runs either
//! as a *pod* of a StatefulSet or on a *host*. Its *siblings* are the other pods, or the other
//! members that its settings list. Names in capitals are marker files in the data directory.
//!
//! A *forced recovery* makes this member the only member of its cluster. It is requested in one of
//! two ways. The settings request it with a number, which is recorded so that it takes effect only
//! once. A pod requests it with the file `RECOVER` (`disk.request`), and then restarts itself.
//!
//! A *standby* is a live copy of another cluster (`options.follows`), and *promoting* it restores
//! its data as a new cluster.
//!
//! `no_data.rs` decides how a member without data obtains some.

use super::facts::{Data, Facts, Pod, RecoveryRequest, Rejoin, ToPromote};
use super::no_data::{data_to_promote, without_data};
use super::step::{Refusal, StartStep, Wait};
use crate::cluster::siblings::{self, DiscoveryStep, Replicas, Sibling, Siblings};

/// Returns a step, or `None` if the rule does not apply.
pub(super) type Rule = fn(&Facts) -> Option<StartStep>;

/// The rules in order of precedence. The names are for the tests, which reorder the rules.
pub(super) const RULES: [(&str, Rule); 16] = [
    ("set_aside", set_aside),
    ("make_readable", make_readable),
    ("guard_against_etcd", guard_against_etcd),
    ("open_peer_port", open_peer_port),
    ("settle_unfinished_restore", settle_unfinished_restore),
    ("reject_force_without_data", reject_force_without_data),
    ("complete_restore", complete_restore),
    ("refuse_duplicate", refuse_duplicate),
    ("find_cluster", find_cluster),
    ("fetch_snapshot", fetch_snapshot),
    ("prepare_disk", prepare_disk),
    ("install_snapshot", install_snapshot),
    ("force_recovery", force_recovery),
    ("clear_markers", clear_markers),
    ("settle_force_request", settle_force_request),
    ("begin_promotion", begin_promotion),
];

pub fn next(facts: &Facts) -> StartStep {
    next_by(&RULES, facts)
}

pub(super) fn next_by(rules: &[(&str, Rule)], facts: &Facts) -> StartStep {
    if let Some(step) = rules.iter().find_map(|(_, rule)| rule(facts)) {
        return step;
    }
    // No rule applies, so only the final step remains: opening the data, or creating a cluster.
    if facts.disk.data == Data::Member { StartStep::Open } else { without_data(facts) }
}

/// Moves a pod's data into a subdirectory if `REJOIN` requests that, so that the pod can join
/// again. Damaged data is kept if the other pods have no quorum without it.
fn set_aside(Facts { disk, options, progress }: &Facts) -> Option<StartStep> {
    let is_pod = options.pod.is_some();
    if !is_pod {
        return None;
    }
    // An interrupted move is always completed.
    if disk.is_setting_aside {
        return Some(StartStep::SetAside(disk.rejoin));
    }
    let reason = disk.rejoin?;
    Some(match (reason, progress.others_have_quorum) {
        (Rejoin::Damaged, None) => StartStep::AskForQuorum,
        (Rejoin::Damaged, Some(false)) => StartStep::KeepDamaged,
        _ => StartStep::SetAside(Some(reason)),
    })
}

/// Cleans up, migrates or refuses the data. Later rules see only `Data::Member` or `Data::None`.
fn make_readable(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    match disk.data {
        Data::Unusable => Some(StartStep::Refuse(Refusal::Unusable)),
        Data::Unfinished => Some(StartStep::DiscardUnfinished),
        // The data is complete, so `CREATING` must be deleted. With that marker, a later loss of
        // `IDENTITY` would look like an interrupted creation, and the data would be discarded.
        Data::Old | Data::Member if disk.is_creating => Some(StartStep::FinishCreation),
        Data::Old => Some(StartStep::Migrate),
        Data::None | Data::Member => None,
    }
}

/// Creates the file that keeps etcd from starting on this directory, once there is data.
fn guard_against_etcd(Facts { disk, progress, .. }: &Facts) -> Option<StartStep> {
    let is_due = disk.data == Data::Member && !disk.has_guard;
    (is_due && !progress.has_tried_guard).then_some(StartStep::Guard)
}

/// Opens the peer port. A host that could begin a cluster first listens for calls, because its
/// settings need not list the members that were added later. A pod asks all other pods instead.
fn open_peer_port(Facts { disk, options, progress }: &Facts) -> Option<StartStep> {
    let is_new = disk.data == Data::None && disk.agreed.is_empty();
    let could_begin = is_new && options.pod.is_none() && !options.only_joins;
    if could_begin && !progress.has_awaited_calls {
        return Some(StartStep::AwaitCalls);
    }
    (!progress.is_listening).then_some(StartStep::Listen)
}

/// Discards an interrupted restore if the settings will repeat it, and otherwise refuses to start.
fn settle_unfinished_restore(Facts { disk, options, .. }: &Facts) -> Option<StartStep> {
    if !disk.is_restoring || disk.data == Data::Member {
        return None;
    }
    let will_repeat = options.follows || options.pod.is_some_and(|it| it.restores || it.promotes);
    if will_repeat {
        Some(StartStep::DiscardRestore)
    } else {
        Some(StartStep::Refuse(Refusal::UnfinishedRestore))
    }
}

/// Refuses or uses up a request for a forced recovery if there is no data to recover. A request is
/// meant for the data that a start finds. It must not apply to the cluster that this start creates
/// or joins, neither now nor at a later start.
fn reject_force_without_data(Facts { disk, options, .. }: &Facts) -> Option<StartStep> {
    if disk.has_served() {
        None
    } else if options.force_needs_data && disk.data != Data::Member {
        // These settings ask for a refusal, instead of ignoring the request.
        Some(StartStep::Refuse(Refusal::ForceWithoutData))
    } else if options.has_unused_force_number(disk) {
        Some(StartStep::RecordForce)
    } else {
        (disk.request != RecoveryRequest::None).then_some(StartStep::DropRequest)
    }
}

/// Turns restored data into a new cluster by naming its members, but only once no other member can
/// have data. Otherwise several restored directories would become several clusters behind one list
/// of endpoints.
fn complete_restore(Facts { disk, options, progress }: &Facts) -> Option<StartStep> {
    if disk.data != Data::Member || !disk.is_restored {
        return None;
    }
    // Data that was restored from one etcd member is refused if the settings list too few of that
    // member's peers. Any request for a forced recovery overrides this refusal. The request is not
    // compared with `disk.forced`, because `reject_force_without_data` has already recorded it
    // there.
    let requests_force = options.force != 0;
    if disk.omits_peers && !requests_force {
        return Some(StartStep::Refuse(Refusal::OmitsPeers));
    }
    let is_alone = options.pod.is_none() && !options.lists_others;
    if is_alone {
        return Some(StartStep::NameMembers);
    }
    let Some((replicas, others)) = &progress.siblings else {
        return Some(StartStep::AskWhoHasData);
    };
    Some(match options.pod {
        Some(pod) => restored_as_pod(pod, replicas, others),
        None => restored_on_host(others),
    })
}

/// A host with restored data waits until every other listed member has reported that it is empty.
fn restored_on_host(others: &Siblings) -> StartStep {
    let not_empty = others.iter().filter(|(_, sibling)| **sibling != Sibling::Empty);
    let may_have_data: Vec<_> = not_empty.map(|(index, _)| *index).collect();
    if may_have_data.is_empty() {
        StartStep::NameMembers
    } else {
        StartStep::Wait(Wait::Silent(may_have_data))
    }
}

/// A pod with restored data waits in the cases in which an empty pod would join or wait for data.
fn restored_as_pod(pod: Pod, replicas: &Replicas, others: &Siblings) -> StartStep {
    let no_agreement = &[];
    match siblings::next(pod.ordinal, no_agreement, replicas, others) {
        DiscoveryStep::Join(members) => StartStep::Wait(Wait::WithData(members)),
        DiscoveryStep::WaitFor(silent) => StartStep::Wait(Wait::Silent(silent)),
        DiscoveryStep::WaitForReplicas(why) => StartStep::Wait(Wait::Replicas(why)),
        // An empty pod would take part in creating a cluster.
        _ => StartStep::NameMembers,
    }
}

/// Refuses to start if another process has run with this member's id. A forced recovery is allowed,
/// because it makes this directory the only member.
fn refuse_duplicate(facts: &Facts) -> Option<StartStep> {
    let is_allowed = facts.is_forcing() || facts.progress.has_forced;
    (facts.disk.is_duplicate && !is_allowed).then_some(StartStep::Refuse(Refusal::Duplicate))
}

/// Lets a pod with data check once that no other pod leads a different cluster, and lets a member
/// without data obtain some. Creating a new cluster is the last step of a start, so it is left
/// until no rule applies.
fn find_cluster(facts: &Facts) -> Option<StartStep> {
    if facts.disk.data == Data::Member {
        let is_due = facts.options.pod.is_some() && !facts.progress.has_checked_cluster;
        return is_due.then_some(StartStep::CheckCluster);
    }
    match without_data(facts) {
        StartStep::Create(_) => None,
        step => Some(step),
    }
}

/// Fetches a snapshot from another member if the data differs from the majority's or is damaged.
fn fetch_snapshot(facts: &Facts) -> Option<StartStep> {
    let Facts { disk, progress, .. } = facts;
    // In a forced recovery, there is no other member to fetch a snapshot from.
    if disk.data != Data::Member || disk.has_snapshot || facts.is_forcing() || progress.has_forced {
        None
    } else if disk.differs {
        Some(StartStep::Replace)
    } else {
        (disk.is_damaged && !progress.has_tried_repair).then_some(StartStep::Repair)
    }
}

/// Measures the disk and deletes temporary files. This runs once, and again after a promotion has
/// begun.
fn prepare_disk(Facts { progress, .. }: &Facts) -> Option<StartStep> {
    (!progress.is_prepared).then_some(StartStep::Prepare)
}

/// Installs a received snapshot. This precedes a forced recovery, because the snapshot would bring
/// back the members that the recovery removes.
fn install_snapshot(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.data == Data::Member && disk.has_snapshot).then_some(StartStep::Install)
}

/// Performs a requested forced recovery, once in each start.
fn force_recovery(facts: &Facts) -> Option<StartStep> {
    (facts.is_forcing() && !facts.progress.has_forced).then_some(StartStep::Force)
}

/// Deletes the markers of different, damaged or duplicate data. This follows a forced recovery,
/// because the markers still apply until the recovery is complete.
fn clear_markers(Facts { disk, .. }: &Facts) -> Option<StartStep> {
    (disk.differs || disk.is_damaged || disk.is_duplicate).then_some(StartStep::ClearMarkers)
}

/// Records a request for a forced recovery as used, or drops a request that was not acted on. This
/// follows the recovery, so that a crash repeats the recovery. It precedes serving, so that no
/// later start repeats it.
fn settle_force_request(Facts { disk, options, progress }: &Facts) -> Option<StartStep> {
    if options.has_unused_force_number(disk) {
        Some(StartStep::RecordForce)
    } else if disk.request == RecoveryRequest::None {
        None
    } else if progress.has_forced {
        // The pod's request in `RECOVER` has been carried out.
        Some(StartStep::RecordRecovery)
    } else {
        Some(StartStep::DropRequest)
    }
}

/// Begins the promotion of a standby. This rule is the last, so that data that differs or is
/// incomplete is never promoted. The setting names the standby's cluster id and the new cluster
/// gets another id, so the setting takes effect only once.
fn begin_promotion(facts: &Facts) -> Option<StartStep> {
    let is_due = facts.disk.has_served() && data_to_promote(facts) == ToPromote::InUse;
    is_due.then_some(StartStep::BeginPromotion)
}
