//! Writes the initial state of a new cluster, and shrinks a cluster to its one surviving member.

use metastore_domain::cluster::member::Member;
use metastore_domain::{Fault, Machine, Mutation};

use crate::raft::members::{self, Members};
use crate::store::snapshot::undo_unfinished_change;
use crate::store::{Applied, Batch, Recovered, Store};

/// The position of the entry before the first entry of a new cluster. Its index is above 0, so that
/// a member that joins later must fetch a snapshot. The log alone would not be enough, because the
/// initial voters are not recorded in it.
pub const FIRST_BASE: Applied = Applied { index: 1, term: 1 };

/// Writes the initial state of a cluster with these voters. Every voter must write the same state.
pub fn bootstrap(store: &Store, initial: Vec<Member>) -> Result<(), Fault> {
    let mut machine = Machine::default();
    let mut batch = Batch::default();
    let mut voters: Vec<_> = initial.iter().map(|member| member.id).collect();
    voters.sort_unstable();
    batch.set_configuration(&members::encode(&Members { voters, learners: Vec::new() }));
    for member in initial {
        batch.add(&Mutation::SetMember(member.clone()));
        machine.membership.members.insert(member.id, member);
    }
    batch.set_state(&machine, FIRST_BASE);
    store.initialise(&mut batch)
}

/// Makes `member` a voter and the only member of its cluster. Marks all other members as removed,
/// including the ids in `added`, which come from log entries that are not applied yet. Returns the
/// number of removed members.
pub fn remain_alone(store: &Store, member: u64, added: Vec<u64>) -> Result<usize, Fault> {
    let Recovered { mut machine, applied, .. } = store.recover()?;
    let membership = &mut machine.membership;
    let Some(own) = membership.members.remove(&member) else {
        return Err(Fault::corrupt(
            "this member was removed from its cluster: choose another member",
        ));
    };

    // A large delete is written in several parts, so the store may contain a partial one. It is
    // rolled back, because no other member can supply its log entry any more. If this member's log
    // contains the entry, the delete is applied again.
    let events = undo_unfinished_change(store)?;
    if events > 0 {
        tracing::info!(events, "the unfinished part of a large delete was removed");
    }

    let own = Member { is_learner: false, is_joining: false, ..own };
    let others = std::mem::replace(&mut membership.members, [(member, own.clone())].into());
    let mut batch = Batch::default();
    batch.add(&Mutation::SetMember(own));
    let gone: Vec<_> = others.into_keys().chain(added).collect();
    for id in gone.iter().copied() {
        membership.removed.insert(id);
        machine.alarms.forget(id);
        batch.add(&Mutation::RemoveMember { id });
    }
    batch.add(&Mutation::SetAlarms(machine.alarms.clone()));
    let members = Members { voters: vec![member], learners: Vec::new() };
    batch.set_configuration(&members::encode(&members));
    batch.set_state(&machine, applied);
    store.engine().write(&batch)?;
    store.engine().flush()?;
    Ok(gone.len())
}
