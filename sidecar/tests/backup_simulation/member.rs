//! The model of a cluster, and what a sidecar sees of its member.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{Cursor, Read};

use metastore_backups::{Entry, Error, ErrorKind, Reading, Result};
use metastore_messages::admin::{CheckpointFile, HeldCheckpoint, LogEntry, ReadLogResponse};
use metastore_messages::replicated::Envelope;
use metastore_sidecar::backup::member::{Checkpoint, Consistency, Log, Member};
use metastore_sidecar::backup::policy::{OwnMember, Voter};
use prost::Message;
use rand::RngExt;

use crate::world::{CLUSTER_ID, Committed, World, with};

/// The file of a checkpoint that contains the state.
pub(crate) const STATE: &str = "STATE";
const ENTRIES_PER_READ: usize = 40;

/// The state after an entry.
pub(crate) fn next_state(state: u64, entry: &Entry) -> u64 {
    let mut hasher = DefaultHasher::new();
    (state, &entry.data).hash(&mut hasher);
    if entry.data.is_empty() { state } else { hasher.finish() }
}

impl World {
    pub(crate) fn has_leader(&self, pod: usize) -> bool {
        let pod = &self.pods[pod];
        pod.is_up && !pod.is_cut_off && self.clusters[pod.cluster].leader.is_some()
    }

    /// Elects a leader if that is due and possible, and lets the members catch up.
    pub(crate) fn replicate(&mut self, cluster: usize) {
        let all = self.pods_of(cluster);
        let mut connected = all.clone();
        connected.retain(|it| self.pods[*it].is_up && !self.pods[*it].is_cut_off);
        let has_quorum = 2 * connected.len() > all.len();
        self.clusters[cluster].leader.take_if(|it| !has_quorum || !connected.contains(it));
        if has_quorum && self.clusters[cluster].leader.is_none() {
            self.clusters[cluster].leader = self.pick(&connected);
            self.clusters[cluster].term += 1;
            self.append(cluster, false);
        }
        for pod in connected {
            if has_quorum && !self.one_in(4) {
                self.catch_up(pod);
            }
        }
    }

    fn catch_up(&mut self, pod: usize) {
        self.pods[pod].applied = self.clusters[self.pods[pod].cluster].log.len() as u64;
    }

    /// Commits a write, or the empty entry of a new leader.
    pub(crate) fn append(&mut self, cluster: usize, has_data: bool) {
        let Some(leader) = self.clusters[cluster].leader else { return };
        self.now_ms += 1;
        let pod = &self.pods[leader];
        let now_ms = self.now_ms;
        let shared_skew_ms = self.shared_skew_ms;
        let shown_ms = self.shown_ms() + pod.skew_ms;
        let time = Reading::of(shown_ms, pod.store_skew_ms.map(|it| now_ms + it));
        let is_wrong = pod.skew_ms != 0 && pod.store_skew_ms.is_none() || shared_skew_ms != 0;
        let is_mislabelled = has_data && is_wrong;
        let Reading { unix_ms, skew_ms } = if has_data { time } else { Reading::default() };
        let counter = if has_data { self.rng.random() } else { 0 };
        let data = Envelope { counter, unix_ms, skew_ms, ..Envelope::default() }.encode_to_vec();
        let term = self.clusters[cluster].term;
        let log = &mut self.clusters[cluster].log;
        let (revision, state) = log.last().map_or((1, 0), |it| (it.entry.revision, it.state));
        let index = log.len() as u64 + 1;
        let revision = revision + i64::from(has_data);
        let entry = Entry { index, term, unix_ms, revision, data: data.into() };
        let state = next_state(state, &entry);
        log.push(Committed { entry, true_ms: now_ms, state, is_mislabelled, shared_skew_ms });
        self.catch_up(leader);
        self.trace(format_args!(
            "cluster {cluster} commits {index}, revision {revision}, {time:?}"
        ));
    }

    pub(crate) fn own(&self, at: usize) -> OwnMember {
        let pod = &self.pods[at];
        let has_leader = self.has_leader(at);
        let log = &self.clusters[pod.cluster].log;
        let voter = |it: usize| Voter { id: self.pods[it].id, name: format!("m{it}") };
        OwnMember {
            cluster_id: CLUSTER_ID,
            id: pod.id,
            boot_id: pod.boot_id,
            name: format!("m{at}"),
            applied_index: pod.applied,
            revision: log[pod.applied as usize - 1].entry.revision,
            has_leader,
            is_current: has_leader,
            voters: self.pods_of(pod.cluster).into_iter().map(voter).collect(),
        }
    }
}

pub(crate) struct Core {
    pub pod: usize,
    /// Of the sidecar.
    pub process: usize,
}

fn unless_down(world: &World, pod: usize, process: usize) -> Result<()> {
    let is_up = world.pods[pod].is_up && world.processes[process];
    if is_up { Ok(()) } else { Err(Error::new(ErrorKind::Unavailable, "core is down")) }
}

impl Log for Core {
    fn read_log(&self, from_index: u64, consistency: Consistency) -> Result<ReadLogResponse> {
        let linearizable = consistency == Consistency::Linearizable;
        with(|world| {
            unless_down(world, self.pod, self.process)?;
            let is_linearized = linearizable && world.has_leader(self.pod);
            if is_linearized {
                world.catch_up(self.pod);
            }
            let pod = &world.pods[self.pod];
            let log = &world.clusters[pod.cluster].log[..pod.applied as usize];
            let is_there = (pod.first..=pod.applied).contains(&from_index);
            let (before, after) =
                log.split_at(if is_there { from_index as usize - 1 } else { log.len() });
            let to_wire = |Committed { entry, .. }: &Committed| {
                let Entry { index, term, unix_ms, revision, data } = entry.clone();
                LogEntry { index, term, revision, unix_ms, payload: data }
            };
            Ok(ReadLogResponse {
                entries: after.iter().take(ENTRIES_PER_READ).map(to_wire).collect(),
                applied_index: pod.applied,
                previous_term: before.last().map_or(0, |it| it.entry.term),
                is_linearized: Some(is_linearized),
                ..ReadLogResponse::default()
            })
        })
    }
}

impl Member for Core {
    fn checkpoint(&self, _: &mut dyn FnMut() -> Result<()>) -> Result<Box<dyn Checkpoint>> {
        with(|world| {
            unless_down(world, self.pod, self.process)?;
            let pod = &world.pods[self.pod];
            let Committed { entry, state, .. } =
                &world.clusters[pod.cluster].log[pod.applied as usize - 1];
            // Backups share a table for a while. Its content is its name.
            let table = |entries: u64| {
                let name =
                    format!("{entries}-{:03}-{:03}.sst", self.pod, (entry.index + 80) / entries);
                CheckpointFile { bytes: name.len() as u64, end_hash: name.clone().into(), name }
            };
            let files = vec![
                table(30),
                table(120),
                CheckpointFile { name: STATE.into(), bytes: 8, ..CheckpointFile::default() },
            ];
            let held = HeldCheckpoint {
                files,
                cluster_id: CLUSTER_ID,
                applied_index: entry.index,
                applied_term: entry.term,
                revision: entry.revision,
                unix_ms: world.shown_ms() + pod.skew_ms,
                ..HeldCheckpoint::default()
            };
            let state = *state;
            let boot_id = pod.boot_id;
            world.checkpoints_ms.insert(held.applied_index, world.now_ms);
            Ok(Box::new(Files { held, state, pod: self.pod, process: self.process, boot_id }) as _)
        })
    }
}

struct Files {
    held: HeldCheckpoint,
    state: u64,
    pod: usize,
    process: usize,
    boot_id: u64,
}

impl Checkpoint for Files {
    fn held(&self) -> &HeldCheckpoint {
        &self.held
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read>> {
        let bytes = if name == STATE { self.state.to_be_bytes().into() } else { Vec::from(name) };
        self.check().map(|()| Box::new(Cursor::new(bytes)) as _)
    }

    fn check(&self) -> Result<()> {
        with(|world| match world.pods[self.pod].boot_id == self.boot_id {
            true => unless_down(world, self.pod, self.process),
            false => Err(Error::new(ErrorKind::Unavailable, "core has restarted")),
        })
    }
}
