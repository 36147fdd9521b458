//! Decides whether the server that a move has started serves the moved data. Only then is a
//! migration complete.
//!
//! Each host compares its member with the [`Evidence`] in its own record. What the record lacks is
//! not compared.

use super::facts::{Facts, Other, not_running, running};
use super::record::{Direction, Evidence, KvHash, Member, Record, Server};
use super::step::{RECORD_FILE, Refusal};

/// What this host's member reports once every member votes.
#[derive(Clone, Debug)]
pub(crate) struct Served {
    pub server: Server,
    pub revision: i64,
    /// The hash at the recorded revision, or `None` if that is compacted.
    pub hash: Option<KvHash>,
    pub members: Vec<Member>,
}

/// Whether the new server runs on all members, so that only the verification remains.
pub(crate) fn awaits_verification(facts: &Facts) -> bool {
    facts.record.as_ref().is_some_and(|record| {
        let target = record.direction.target();
        record.has_moved()
            && facts.local(target).runs
            && not_running(&facts.targets, target).is_empty()
    })
}

/// Refuses unless `found`, the cluster id of `what`, is the `expected` one.
pub(crate) fn require_cluster_id(
    record: &Record,
    what: &str,
    found: Option<u64>,
    expected: Option<u64>,
) -> Result<(), Refusal> {
    match (found, expected) {
        (Some(found), Some(expected)) if found != expected => Err(other_store(
            record,
            &format!("{what} has the cluster id {found:x}, not {expected:x}"),
        )),
        _ => Ok(()),
    }
}

/// Refuses unless the intended server has all that the old one had. `others` are the other members
/// that the move has listed.
pub(crate) fn require_moved_data(
    record: &Record,
    served: &Served,
    others: &[Other],
) -> Result<(), Refusal> {
    let target = record.direction.target();
    let Evidence { cluster_id, revision, hash, .. } = record.evidence;
    let mut strangers = running(others, target);
    strangers.retain(|name| {
        record.targets.iter().any(|it| it.name == *name && !it.is_among(&served.members))
    });
    let difference = if served.server != target {
        format!("{} responds at its client port", served.server)
    } else if cluster_id.is_none() && !strangers.is_empty() {
        // A host that copies its data from another member does not know the cluster id in advance.
        format!("its cluster does not include {}", strangers.join(", "))
    } else if served.revision < revision {
        format!("it has the revision {}, and the data had {revision}", served.revision)
    } else if let (Some(found), Some(expected)) = (served.hash, hash)
        // A compaction changes the hashes of later revisions too.
        && found.compacted == expected.compacted
        && found.hash != expected.hash
    {
        format!("it has the hash {} at revision {revision}, not {}", found.hash, expected.hash)
    } else {
        return Ok(());
    };
    Err(other_store(record, &difference))
}

/// Builds the refusal for a store that is not the result of the move. It names the way back.
pub(crate) fn other_store(record: &Record, difference: &str) -> Refusal {
    let direction = record.direction;
    let source = direction.source();
    let target = direction.target();
    let commands = match direction {
        Direction::In => {
            "`metastore-migrate undo stop` on every host, and then `metastore-migrate \
            undo start --discard-writes`"
        }
        Direction::Out => "`metastore-migrate move-out cancel --discard-writes` on every host",
    };
    Refusal::new(format!(
        "{target} on this host does not have the data that was moved: {difference}. Keep the \
         clients stopped.\n\
         * If a directory or a setting was changed by mistake, put it back, and repeat the command.\n\
         * To return to {source} with its data from before the move, run {commands}. That sets \
         {target}'s data aside.\n\
         * If you have restored or replaced the store on purpose, remove {RECORD_FILE}."
    ))
}

/// Builds the refusal for a move in on a host whose metastore this program has not started.
pub(super) fn not_moved(facts: &Facts) -> Refusal {
    let reason = "metastore has a store on this host that this program has not converted";
    Refusal::new(
        two_stores(facts).map_or_else(|| reason.to_owned(), |it| format!("{reason}. {it}")),
    )
}

/// What to do if etcd could serve its own data in place of a store that no move has made.
pub(crate) fn two_stores(facts: &Facts) -> Option<&'static str> {
    (facts.etcd.has_data && facts.etcd.may_start).then_some(
        "etcd has data too, and may still start, so this host may have two unrelated stores.\n\
         * To return to etcd's data, run `metastore-migrate undo stop`, and then `metastore-migrate \
         undo start --discard-writes`. You can then move in.\n\
         * If metastore has the right data, run `metastore-migrate retire-etcd`.",
    )
}
