//! The rehearsal, which is the first step of a migration. While the old server still serves, it
//! looks for everything that would make a later step fail, and reports all problems at once.
//!
//! It also prepares the host: it fills in the record of the migration, creates missing data
//! directories, and may write metastore's settings or pull etcd's image.
//!
//! This file checks the running cluster and reports the result. The other checks depend on the
//! direction: a *move in* replaces etcd with metastore (`rehearsal_in.rs`), and a *move out*
//! returns to etcd (`rehearsal_out.rs`).

use std::collections::BTreeSet;

use metastore_messages::words::counted;

use super::request::Request;
use super::{evidence, members};
use crate::cluster::{Client, look_at_members, look_at_self};
use crate::failure::Result;
use crate::host::{Host, Service, programs, systemd};
use crate::output::say;
use crate::rules::{
    Details, Direction, Evidence, Order, Position, Record, Refusal, Seen, Server, Stage, obstacles,
    own_position,
};

pub(super) const INITIAL_CLUSTER: &str = "METASTORE_INITIAL_CLUSTER";

/// A rehearsal in progress.
pub(super) struct Rehearsal<'r> {
    pub host: &'r Host,
    /// The record that is being filled in. Its `sources` are the members of the cluster that is
    /// replaced, and its `targets` are the members of the new cluster.
    pub record: Record,
    /// A connection to this host's member. If it is `None`, the member has not responded, and the
    /// checks that need a snapshot are skipped.
    pub client: Option<Client>,
    /// Any problem makes the rehearsal fail.
    problems: Vec<Refusal>,
    /// Remarks for the operator, which do not make the rehearsal fail.
    pub notes: Vec<String>,
}

/// Runs the rehearsal. If it finds no problem, returns a new record of the migration in the stage
/// `Prepared`. `details` come from the record of the previous migration.
pub(super) fn rehearse(
    host: &Host,
    direction: Direction,
    request: &Request,
    details: Details,
) -> Result<Record> {
    programs::find("metastore-core")?;
    let old_server = host.service(direction.source())?;
    let name = old_server.settings.member.name.clone();
    let record = Record {
        direction,
        route: host.route,
        stage: Stage::Prepared,
        is_halted: false,
        target_name: name.clone(),
        name,
        sources: members::configured(old_server),
        targets: Vec::new(),
        details,
        evidence: Evidence::default(),
        is_adopted: false,
    };
    let mut rehearsal =
        Rehearsal { host, record, client: None, problems: Vec::new(), notes: Vec::new() };
    rehearsal.attempt(|rehearsal| rehearsal.read_cluster(old_server));
    // The new cluster has the same members, unless a move out is given another list.
    rehearsal.record.targets = rehearsal.record.sources.clone();
    rehearsal.attempt(|rehearsal| match direction {
        Direction::In => rehearsal.rehearse_move_in(old_server, request),
        Direction::Out => rehearsal.rehearse_move_out(request),
    });
    for unit in host.units() {
        rehearsal.attempt(|_rehearsal| systemd::require_blockable(unit));
    }
    rehearsal.attempt(Rehearsal::note_contents);
    rehearsal.finish()
}

impl Rehearsal<'_> {
    /// Runs one part of the rehearsal. If the part fails, its error is added to the problems, and
    /// the rehearsal continues.
    pub(super) fn attempt(&mut self, part: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(problem) = part(self) {
            self.problems.push(problem);
        }
    }

    pub(super) fn add_problem(&mut self, text: impl ToString) {
        self.problems.push(Refusal::new(text.to_string()));
    }

    pub(super) fn add_problems(&mut self, texts: impl IntoIterator<Item = impl ToString>) {
        for text in texts {
            self.add_problem(text);
        }
    }

    /// Records what the new server must have at least, unless the rehearsal has already failed.
    fn note_contents(&mut self) -> Result<()> {
        let Some(client) = self.client.as_ref().filter(|_client| self.problems.is_empty()) else {
            return Ok(());
        };
        if !self.record.evidence.can_compare_hashes {
            self.notes.push(
                "the hash of the data may change, and is not compared, because etcd and metastore \
                 hash an earlier --bump-revision differently"
                    .to_owned(),
            );
        }
        // etcd delays writes while it computes a hash, so that is left to the stop if possible.
        if Client::logs_in() && own_position(&self.record) == Position::Last {
            return evidence::note_contents(client, &mut self.record.evidence);
        }
        self.record.evidence.revision = client.revision()?;
        Ok(())
    }

    /// Prints each distinct note. Returns the record, or one error that lists all problems.
    fn finish(self) -> Result<Record> {
        let mut printed = BTreeSet::new();
        for note in &self.notes {
            let is_new = printed.insert(note);
            if is_new {
                say(&format!("Note: {note}"));
            }
        }
        if self.problems.is_empty() {
            say(&format!("This host is prepared. {}", Order::of(&self.record.sources)));
            return Ok(self.record);
        }
        let count = counted(self.problems.len(), "problem", "problems");
        let mut all = Refusal::new(format!(
            "the rehearsal has found {count}; correct the following, and repeat the command"
        ));
        for Refusal { reason, next } in self.problems {
            all.reason += &format!("\n* {}", reason.replace('\n', "\n  "));
            all.next.extend(next);
        }
        Err(all)
    }

    /// Reads the current members into the record, and checks the health of the cluster. A stopped
    /// metastore is not asked: its members are read from its data directory.
    fn read_cluster(&mut self, old_server: &Service) -> Result<()> {
        if self.record.direction == Direction::Out && !self.host.state_of(Server::Metastore)?.runs {
            let stored = members::stored(old_server)?;
            self.record.sources = stored.others;
            if let Some(own) = stored.own {
                self.record.sources.insert(0, own);
            }
            self.record.sources.sort();
            return Ok(());
        }
        let client = Client::connect(old_server)?;
        let view = client.members()?;
        let name = &self.record.name;
        let others = look_at_members(&members::without(&view.members, name), &self.host.services());
        self.problems.extend(obstacles(self.record.direction, &view, &others));
        // The step that starts the new server waits until it reaches this host's member at its peer
        // URL, so that URL must be reachable from this host.
        if !others.is_empty()
            && let Some(own) = members::named(&view.members, name)
            && let Seen::Unknown(cause) = look_at_self(own, old_server)
        {
            self.add_problem(format!("this host cannot reach its own peer URL: {cause}"));
        }
        let is_own_name_unique = view.members.len() == others.len() + 1;
        if !is_own_name_unique {
            self.add_problem("several members have the same name; give each its own");
        }
        self.record.sources = view.members;
        // This linearizable read proves that the cluster has a quorum.
        client.linearizable_members()?;
        for alarm in client.alarms()? {
            if alarm.contains("CORRUPT") {
                self.add_problem(format!("the cluster reports {alarm}; repair it first"));
            } else {
                self.notes.push(format!("this alarm is not carried over: {alarm}"));
            }
        }
        self.client = Some(client);
        Ok(())
    }
}
