//! The texts that `take-over` prints. In a take-over, a standby replaces the cluster that it
//! copies, its source, which is either etcd or metastore. A source is *fenced* once it accepts no
//! more writes.

use metastore_messages::admin::{SourceMember, TakeOverPlan, TakeOverState};
use metastore_settings::escape_unprintable;

const FORWARDING_ADVICE: &str =
    "To move the clients first, set METASTORE_FOLLOW_FORWARD=true at the standby.";

/// Describes the state after an attempt was undone.
pub(super) fn undone(state: &TakeOverState) -> String {
    let etcd_note = "; members that were removed from etcd stay removed";
    let more = if state.is_metastore { "" } else { etcd_note };
    format!("this cluster remains a standby, and no write was lost{more}")
}

/// Describes what a take-over would do to the source.
pub(super) fn plan(plan: &TakeOverPlan) -> String {
    if plan.is_metastore { plan_for_metastore(plan) } else { plan_for_etcd(plan) }
}

fn plan_for_metastore(plan: &TakeOverPlan) -> String {
    let &TakeOverPlan { source_cluster_id: id, revision, .. } = plan;
    let first = format!("The source is the metastore cluster {id:x}, at revision {revision}.");
    let mut lines = vec![first.as_str()];
    lines.push(if plan.is_fenced {
        "It has handed over in an earlier attempt. A take-over would copy the rest."
    } else {
        "A take-over would make it a standby of this cluster. It keeps its members."
    });
    lines.extend(plan.warnings.iter().map(String::as_str));
    if !plan.forwards {
        lines.push(FORWARDING_ADVICE);
    }
    lines.join("\n")
}

fn plan_for_etcd(plan: &TakeOverPlan) -> String {
    let &TakeOverPlan { source_cluster_id: id, revision, .. } = plan;
    let mut lines = vec![format!("The source is the etcd cluster {id:x}, at revision {revision}.")];
    if !plan.source_version.is_empty() {
        lines.push(format!("It runs etcd {}.", plan.source_version));
    }
    if plan.is_fenced {
        lines.push(
            "An earlier attempt has taken its quorum. A take-over would copy the rest.".into(),
        );
        return lines.join("\n");
    }
    let named = |member: &SourceMember| {
        let urls = member.client_urls.join(",");
        escape_unprintable(&format!("{:?} ({:x}) {urls:.300}", member.name, member.id))
            .trim_end()
            .to_owned()
    };
    let (kept, removed): (Vec<_>, Vec<_>) =
        plan.members.iter().partition(|it| it.id == plan.kept_id);
    lines.push("A take-over would:".into());
    lines.push("  save its snapshot and its members".into());
    lines.push("  raise its alarm CORRUPT, so that it refuses writes".into());
    lines.extend(removed.into_iter().map(|it| format!("  remove its member {}", named(it))));
    lines.extend(kept.into_iter().map(|it| format!("  keep only its leader, now {}", named(it))));
    lines.push(format!("  add the voter {}, which never starts", plan.voter_url));
    lines.push(
        "etcd then has no quorum, its clients get errors, and this cluster accepts writes.".into(),
    );
    if !plan.forwards {
        lines.push(FORWARDING_ADVICE.into());
    }
    lines.join("\n")
}

/// The end of a successful `--check`, with the command that begins the take-over.
pub(super) fn invitation(plan: &TakeOverPlan) -> String {
    let command = format!("metastore-core take-over --cluster-id {:x}", plan.source_cluster_id);
    let summary = match plan.warnings.len() + plan.other_warnings.len() {
        0 => "The take-over would work.".to_owned(),
        1 => "The take-over would work, but first review the warning above.".to_owned(),
        count => format!("The take-over would work, but first review the {count} warnings above."),
    };
    if plan.is_metastore {
        return format!("{summary} Run:\n  {command}");
    }
    format!(
        "{summary} Pause every tool that repairs etcd's members, and run:\n  {command} --save-to DIR"
    )
}

pub(super) fn finished(state: &TakeOverState) -> String {
    let &TakeOverState { source_cluster_id: id, revision, .. } = state;
    if state.is_metastore {
        return format!(
            "This cluster has taken over from metastore {id:x} after revision {revision}.\nThat \
             cluster is its standby now. To change back, run this command there."
        );
    }
    format!(
        "This cluster has taken over from etcd {id:x} after revision {revision}.\nStop and disable \
         all members of etcd. This cluster needs no restart, and its METASTORE_FOLLOW settings \
         may be removed at any later one."
    )
}
