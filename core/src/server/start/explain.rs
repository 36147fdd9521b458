//! Describes what a start would do without performing it, and builds the messages with which a
//! start warns or refuses to continue.

use std::fs;

use metastore_domain::Fault;
use metastore_domain::cluster::start::{self, Data, Facts, Refusal, StartProgress, StartStep};
use metastore_messages::data_dir::{unconverted_etcd_data, why_foreign};
use metastore_settings::{Finding, Settings, escape_unprintable, omitted_peers};

use super::{facts, second_store};
use crate::server::cluster::{force, leaving};
use crate::store::directory::{Name, cluster_id};
use crate::store::snapshot::flushed_revision;

/// Some refusals read the files again to build their message. This is the message if the cause has
/// disappeared by then.
const CHANGED: &str = "its files have changed while core read them; start core again";
/// Follows the words "no pod has data, and" if the settings ask to promote a standby, which means
/// to turn its data into a writable cluster.
pub(super) const NOTHING_TO_PROMOTE: &str = "METASTORE_FOLLOW_PROMOTE allows no empty cluster, \
    because it promotes the standby's data in pod 0; mount the standby's volume in that pod, or \
    remove the setting";

/// Lists the steps that a start would take now, up to the first step that needs answers from other
/// members. This changes nothing, but it queries the object store if a forced recovery is due.
pub fn explain_start(settings: &Settings) -> Vec<String> {
    let member = &settings.member;
    let disk = facts::read_disk(settings);
    if let Ok(Some(foreign_data)) = why_foreign(&member.data_dir) {
        return vec![describe_exit(settings, &Fault::corrupt(foreign_data.to_string()))];
    }
    // A member without data asks DNS for the first members. Assume that DNS lists others.
    let asks_dns = member.discovery.is_some() && matches!(disk.data, Data::None | Data::Unfinished);
    let lists_other_members = member.cluster.len() > 1 || asks_dns;
    let options = facts::start_options(settings, lists_other_members);
    let mut facts = Facts { disk, options, progress: StartProgress::default() };
    let mut lines = Vec::new();
    loop {
        let step = start::next(&facts);
        lines.push(describe_step(settings, &step));
        match step {
            StartStep::Refuse(_) | StartStep::Create(_) | StartStep::Open => return lines,
            StartStep::AskForQuorum | StartStep::AskWhoHasData | StartStep::AskBootstrapState => {
                lines.push("go on according to their answers".to_owned());
                return lines;
            }
            // Continue as if the step had succeeded.
            _ => facts.assume(&step),
        }
    }
}

fn describe_step(settings: &Settings, step: &StartStep) -> String {
    match step {
        StartStep::Refuse(refusal) => describe_exit(settings, &fault(settings, *refusal)),
        StartStep::Force => format!("{step}{}", backup_comparison(settings).unwrap_or_default()),
        _ => step.to_string(),
    }
}

fn describe_exit(settings: &Settings, fault: &Fault) -> String {
    let why = settings.respell_variables(&fault.to_string());
    format!("exit with code {}: {}", fault.kind.exit_code(), escape_unprintable(&why))
}

/// For a forced recovery, compares this member's data with the backups. Returns text to append to
/// the step's line, or `None` if there is nothing to report or the data cannot be read.
fn backup_comparison(settings: &Settings) -> Option<String> {
    // Return early if no backups are configured.
    let _backup_url = settings.backup.url.as_ref()?;
    let path = &settings.member.data_dir;
    let revision = flushed_revision(&path.join(Name::State)).ok()?;
    let comparison = force::compare_with_backups(settings, cluster_id(path)?, revision)?;
    Some(format!("; {comparison}"))
}

/// Returns a warning if the value of `METASTORE_FORCE_NEW_CLUSTER` was already used. The value is a
/// number, and each number forces a new cluster only once. This changes nothing.
pub fn start_warnings(settings: &Settings) -> Vec<Finding> {
    let highest_used = force::highest_used_number(settings);
    // The value 0 means that the setting is absent.
    let is_used_up = (1..=highest_used).contains(&settings.member.force_new_cluster);
    // A start is normally refused if the data was restored from an etcd member, and the settings
    // omit that member's peers. Any value permits such a start, so even a used one has an effect.
    let has_no_effect = is_used_up && omitted_peers(settings).is_none();
    if !has_no_effect {
        return Vec::new();
    }
    let remedy = format!(
        "remove it; if a majority is lost again, choose the survivor as docs/operations/recovery.md \
         says, and set it to {} there",
        highest_used.saturating_add(1)
    );
    let reason = "this value was used at an earlier start, and has no effect now";
    vec![settings.finding("METASTORE_FORCE_NEW_CLUSTER", reason, remedy)]
}

/// Builds the error with which a refused start exits.
pub(super) fn fault(settings: &Settings, refusal: Refusal) -> Fault {
    let path = &settings.member.data_dir;
    let unusable = |why: &str| Fault::corrupt(format!("{}: {why}", path.display()));
    match refusal {
        Refusal::Unusable => match facts::classify_data(settings) {
            Err(fault) => fault,
            Ok(_) => unusable(CHANGED),
        },
        Refusal::OmitsPeers => match omitted_peers(settings) {
            Some(error) => Fault::setting(error.to_string()),
            None => unusable(CHANGED),
        },
        // The marker of a second store names the member that has called it.
        Refusal::Duplicate => match fs::read_to_string(path.join(Name::Duplicate)) {
            Ok(caller) if !caller.is_empty() => second_store::refusal(path, &caller),
            _ => leaving::duplicate_refusal(path, "another process has run as this member"),
        },
        Refusal::BesideEtcd => Fault::corrupt(beside_etcd(settings)),
        Refusal::UnfinishedRestore => unusable(
            "a restore has not finished; run `metastore-core restore` again, or delete the \
             subdirectory `restoring/` to start without its data",
        ),
        Refusal::ForceWithoutData => unusable(
            "it is empty, and METASTORE_FORCE_NEW_CLUSTER is only for a member with data that is to \
             leave its cluster; mount the volume, or remove that setting",
        ),
        Refusal::BesideSnapshot => unusable(
            "it has no member's data, but a complete snapshot in `incoming/`; to begin with an \
             empty store, move that subdirectory elsewhere",
        ),
        Refusal::OnlyJoins if settings.follow.promote.is_some() => {
            unusable(&format!("no pod has data, and {NOTHING_TO_PROMOTE}"))
        }
        Refusal::OnlyJoins if !settings.follow.urls.is_empty() => unusable(
            "it is empty, and METASTORE_INITIAL_CLUSTER_STATE=existing allows no new cluster; is the \
             volume mounted? To make a new copy of the source, set it to new",
        ),
        Refusal::OnlyJoins => unusable(
            "it is empty, and METASTORE_INITIAL_CLUSTER_STATE=existing allows no new cluster; is the \
             volume mounted? To begin with an empty store, set it to new",
        ),
    }
}

/// The message for a data directory that contains etcd's unconverted data. It is empty if that data
/// is no longer there.
pub(super) fn beside_etcd(settings: &Settings) -> String {
    unconverted_etcd_data(&settings.member.data_dir)
        .map(|found| found.to_string())
        .unwrap_or_default()
}
