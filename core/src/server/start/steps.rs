//! The loop of a start: it reads the disk, asks the domain for the next step, and performs that
//! step, until the data is open.
//!
//! A member runs either on a host or as a pod of a StatefulSet. A pod asks its *siblings*, which
//! are the other pods, whether they have data. The *listed* members are the cluster's first
//! members, which the settings or DNS name.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::cluster::siblings::Replicas;
use metastore_domain::cluster::start::{self, Data, Disk, Facts, Known, Rejoin, StartStep};
use metastore_domain::{Fault, FaultKind};
use metastore_messages::peer::Introduction;
use tokio::time::{Instant, sleep};

use super::restores::Attempts;
use super::{explain, facts, waits};
use crate::disk::write_probe;
use crate::format1;
use crate::replica::{Phase, Waiting};
use crate::server::cluster::bootstrap::{self, Responses};
use crate::server::cluster::{force, join, repair, restored, resync};
use crate::server::limits;
use crate::server::net::{sockets, srv};
use crate::server::open::{self, FirstMembers, Opened, Opening};
use crate::server::peers::{self, PeerThread};
use crate::server::pod::{discovery, rejoin};
use crate::store::directory::{Aside, Incarnation, Name};
use crate::store::snapshot::Checkpoint;

/// The pause before a member on a host asks the others again.
const ROUND: Duration = Duration::from_millis(250);
/// If another process holds a port or the data directory, core tries again every `TAKEN_RETRY`,
/// until `TAKEN_TIMEOUT` has passed.
const TAKEN_TIMEOUT: Duration = Duration::from_secs(2);
const TAKEN_RETRY: Duration = Duration::from_millis(50);

pub(crate) struct Start {
    pub opening: Opening,
    /// What the earlier steps have done, and learned from other members.
    known: Known,
    first_members: FirstMembers,
    peers: Option<PeerThread>,
    /// The last responses of the listed members.
    responses: Responses,
    restore_attempts: Attempts,
    /// The reason for waiting that was logged last.
    logged_reason: String,
    /// This start could not set damaged data aside, so a restart would not help.
    keeps_damage: bool,
}

impl Start {
    pub(crate) fn new(opening: Opening) -> Self {
        Self {
            first_members: FirstMembers::of(&opening.settings),
            opening,
            known: Known::default(),
            peers: None,
            responses: Responses::default(),
            restore_attempts: Attempts::default(),
            logged_reason: String::new(),
            keeps_damage: false,
        }
    }

    /// Takes steps until the data is open. It may be cancelled at any moment, as by a crash.
    pub(crate) async fn run(&mut self) -> Result<(Opened, PeerThread), Fault> {
        let mut previous_facts = None;
        let opened = loop {
            let disk = self.opening.blocking(|it| Ok(facts::read_disk(&it.settings))).await?;
            let wishes =
                facts::wishes(&self.opening.settings, self.first_members.members.len() > 1);
            let facts = Facts { disk, wishes, known: self.known.clone() };
            let step = start::next(&facts);
            tracing::debug!(%step, "the start takes a step");
            match step {
                StartStep::Open => break self.opening.blocking(open::open).await?,
                StartStep::Create(list) => {
                    let first_members = self.first_members.clone();
                    break self
                        .opening
                        .blocking(move |it| open::create(it, &first_members, &list))
                        .await?;
                }
                // If the previous step has changed no fact, the loop would never end. A failed
                // restore is the exception: it is repeated after a pause.
                _ if previous_facts.as_ref() == Some(&facts) && !step.restores() => {
                    return Err(Fault::unusable(format!(
                        "core could not {step}; check the files in METASTORE_DATA_DIR"
                    )));
                }
                _ => self.perform(&step, &facts).await?,
            }
            self.known.note(&step);
            previous_facts = Some(facts);
        };
        let peers = self.peers.take().ok_or_else(|| Fault::system("the peer port is not open"))?;
        Ok((opened, peers))
    }

    /// Performs one step. The steps that need only the disk are passed to [`perform_locally`].
    async fn perform(&mut self, step: &StartStep, facts: &Facts) -> Result<(), Fault> {
        let opening = &self.opening.clone();
        let Opening { settings, directory, status, .. } = opening;
        match step {
            StartStep::Refuse(refusal) => return Err(explain::fault(settings, *refusal)),
            StartStep::Wait(why) => {
                self.wait(waits::describe(settings, facts, &self.responses, why)).await;
            }
            StartStep::Listen => self.listen(&facts.disk).await?,
            StartStep::AskForQuorum => {
                let others_have_quorum = rejoin::others_have_quorum(opening).await;
                self.known.others_have_quorum = Some(others_have_quorum);
                // Damaged data is set aside only if the other pods have a quorum.
                self.keeps_damage = !others_have_quorum;
            }
            StartStep::AskSiblings => self.ask_siblings(facts.disk.is_restored).await?,
            StartStep::AskListed => {
                let (incarnation, me) = self.introduce()?;
                let (listed, responses) =
                    bootstrap::ask_listed(&self.first_members, &incarnation, &me).await;
                self.known.listed = Some(listed);
                self.responses = responses;
            }
            StartStep::Agree(list) => self.responses.store_agreement(directory, list)?,
            StartStep::Join(pods) => self.join(pods).await,
            StartStep::Restore | StartStep::Copy | StartStep::Promote => {
                match self.restore_attempts.reason_for_pause() {
                    Some(waiting) => self.wait(waiting).await,
                    None => self.restore_attempts.attempt(opening, step).await?,
                }
            }
            StartStep::CheckCluster => {
                if let Some(pod) = &settings.pod {
                    let cluster_id = opening.identity()?.cluster_id;
                    discovery::refuse_second_cluster(pod, cluster_id, status).await;
                }
            }
            StartStep::Replace => resync::replace_different(opening).await?,
            StartStep::Repair => repair::before_opening(opening).await?,
            _ => {
                let local = step.clone();
                let facts = facts.clone();
                let done = opening.blocking(move |it| perform_locally(it, &local, &facts)).await;
                if done.is_err() && matches!(step, StartStep::SetAside(_)) {
                    self.keeps_damage = true;
                }
                done?;
            }
        }
        Ok(())
    }

    /// Asks DNS for the first members if there is no data, and starts the thread of the peer port.
    async fn listen(&mut self, disk: &Disk) -> Result<(), Fault> {
        let Opening { settings, status, calls, .. } = &self.opening;
        let has_data = disk.data == Data::Member;
        for warning in explain::start_warnings(settings) {
            limits::warn(status, &warning);
        }
        if !has_data && let Some(discovery) = &settings.member.discovery {
            let (members, name) =
                srv::discover(discovery, &settings.member.advertise_peer_urls).await?;
            self.first_members.members = members;
            self.first_members.name = name;
        }

        // If the peer URLs come from the data directory and not from the settings, the directory
        // may be a copy. Such a member may fetch a snapshot only after another member has called
        // it, so its peer port must be open.
        let awaits_call = settings.has_stored_peer_urls() && (disk.differs || disk.is_damaged);
        let listen = &settings.listen;
        let has_peers = self.first_members.members.len() > 1 || awaits_call;
        // A lone member on a host binds no peer URL here.
        let urls = if has_peers || settings.pod.is_some() { &listen.peer_urls[..] } else { &[] };
        let bind = || sockets::bind(urls, "METASTORE_LISTEN_PEER_URLS", listen);
        self.peers = Some(peers::start(settings, calls.clone(), take_with_retry(bind).await?)?);
        Ok(())
    }

    /// Returns the directory's incarnation (its random id) and this member's handshake. From now
    /// on, the peer port tells the other members that this member has no data.
    fn introduce(&self) -> Result<(Incarnation, Introduction), Fault> {
        let incarnation = self.opening.directory.incarnation()?;
        let me = bootstrap::introduction(&self.opening.settings, &self.first_members, &incarnation);
        if let Some(peers) = &self.peers {
            peers.service.set_introduction(me.clone());
        }
        Ok((incarnation, me))
    }

    /// Asks the other pods, or on a host the other members, whether they have data.
    async fn ask_siblings(&mut self, is_restored: bool) -> Result<(), Fault> {
        let settings = Arc::clone(&self.opening.settings);
        let Some(pod) = &settings.pod else {
            let answers = restored::ask_others(&settings).await;
            // A host has no StatefulSet, so the number of replicas is only a placeholder.
            self.known.siblings = Some((Replicas::Configured(0), answers));
            return Ok(());
        };
        let replicas = discovery::replicas(pod, &self.opening.status);
        if !is_restored {
            self.first_members = discovery::first_members(&settings, pod, &replicas);
            // This is called only so that the peer port reports that this pod has no data.
            self.introduce()?;
        }
        self.known.siblings = Some((replicas, discovery::ask_siblings(pod).await));
        Ok(())
    }

    /// Tries once to join the cluster through the pods with these ordinals. If `pods` is empty, it
    /// tries the listed members that have data. After a failure, it pauses.
    async fn join(&mut self, pods: &[u32]) {
        let settings = Arc::clone(&self.opening.settings);
        let pod = if pods.is_empty() { None } else { settings.pod.as_ref() };
        let urls = match pod {
            Some(pod) => pods.iter().map(|at| pod.url_of(*at)).collect(),
            None => self.responses.with_data.clone(),
        };
        let Err(error) = join::join(&self.opening, &self.first_members, &urls).await else {
            return;
        };
        let mut why = format!("this member cannot join the cluster: {error}");
        if let Some(pod) = pod
            && let Some((replicas, _)) = &self.known.siblings
        {
            why = discovery::with_replicas(why, pod, replicas);
        }
        if settings.pod.is_some() && error.lacks_space {
            rejoin::free_space(Aside::of(&settings.member.data_dir)).await;
        }
        self.wait(why.into()).await;
    }

    /// Shows on the status page what the start waits for, logs the reason if it has changed, and
    /// sleeps for one round.
    async fn wait(&mut self, waiting: Waiting) {
        let reason = waiting.reason.clone();
        // Set in every round, because an attempt to join overwrites the text.
        self.opening.status.update(|state| state.waiting = waiting);
        if reason != self.logged_reason {
            tracing::info!(reason, "the first start waits");
            self.logged_reason = reason;
        }
        sleep(if self.opening.settings.pod.is_some() { discovery::ROUND } else { ROUND }).await;
    }

    /// Decides how the process continues after a fault. `Ok` means that it restarts, and an error
    /// that it exits.
    ///
    /// A member of a cluster restarts to repair a damaged store. A pod also restarts, and joins
    /// again, after other damage or after its removal from the cluster.
    pub(crate) fn after_fault(&self, fault: Fault) -> Result<(), Fault> {
        let rejoin = |fault| rejoin::request_after_fault(fault, &self.opening, self.keeps_damage);
        if !self.known.is_listening {
            // This early in the start, the data may still be in an earlier release's format, so no
            // repair is attempted.
            return rejoin(fault);
        }
        self.opening.status.update(|state| {
            state.fault = fault.to_string();
            state.phase = Phase::Faulted;
        });
        // The ballast files reserve disk space. Deleting them lets the next start write.
        if fault.is_disk_full() {
            open::free_ballast(&self.opening);
        }
        repair::prepare_restart(fault, &self.opening).or_else(rejoin)
    }
}

/// Performs the steps that need only the disk. Blocks.
fn perform_locally(opening: &Opening, step: &StartStep, facts: &Facts) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    let incoming = opening.incoming();
    match step {
        StartStep::KeepDamaged => {
            tracing::error!("the other pods have no quorum, so this one keeps its damaged data");
            directory.record(Name::Rejoin).remove()
        }
        StartStep::SetAside(reason) => rejoin::set_aside(opening, *reason),
        StartStep::BeginPromotion => Aside::of(directory.path()).request(Rejoin::Promoted),
        StartStep::DiscardUnfinished => directory.discard_unfinished(),
        StartStep::FinishCreation => directory.record(Name::Creating).remove(),
        StartStep::Migrate => format1::migrate(settings, directory, status),
        StartStep::Guard => {
            directory.guard();
            Ok(())
        }
        StartStep::DiscardRestore => {
            tracing::info!("an unfinished restore is discarded");
            let stage = directory.stage(Name::Restoring);
            stage.refuse_foreign().and_then(|()| stage.remove())
        }
        StartStep::RecordForce => {
            if !facts.known.has_forced && !facts.disk.omits_peers {
                let name = settings.reworded("METASTORE_FORCE_NEW_CLUSTER");
                tracing::warn!(
                    "{name} has no effect on an empty or a restored data directory, or at later starts: remove it"
                );
            }
            directory.record(Name::Forced).write_number(facts.wishes.force)
        }
        StartStep::RecordRecovery => {
            directory.record(Name::Recovered).replace_with(&directory.record(Name::Recover).path())
        }
        StartStep::DropRequest => directory.record(Name::Recover).remove(),
        StartStep::MarkJoining => directory.record(Name::Joining).mark(),
        StartStep::NameMembers => {
            if facts.disk.omits_peers {
                let name = settings.reworded("METASTORE_FORCE_NEW_CLUSTER");
                tracing::warn!(
                    "{name} lets the restored data start without etcd's other members: remove it after this start"
                );
            }
            restored::name_members(opening)
        }
        StartStep::Prepare => {
            if !facts.known.has_tried_guard {
                directory.guard();
            }
            prepare(opening, facts.disk.is_damaged)
        }
        StartStep::Install => {
            if facts.disk.is_damaged || incoming.stage.has(Name::Differs) {
                status.set_was_different();
            }
            incoming.install(|| open::move_log(opening))
        }
        StartStep::Force => force::recover(opening),
        StartStep::ClearMarkers => {
            directory.record(Name::Duplicate).remove()?;
            incoming.stage.discard(&[Name::Differs, Name::Diverged, Name::Damaged])?;
            incoming.tidy()
        }
        // `Start::run` and `Start::perform` take all other steps.
        _ => Ok(()),
    }
}

/// Prepares to open the data, once the member's cluster is known. It measures how fast the disk
/// syncs, and removes temporary files.
fn prepare(opening: &Opening, is_damaged: bool) -> Result<(), Fault> {
    let Opening { settings, directory, status, .. } = opening;
    status.set_waiting("");
    status.update(|state| state.phase = Phase::Opening);
    if is_damaged {
        // The member continues either with a snapshot or with its old files. In both cases, a check
        // must show whether they are intact.
        status.update(|state| state.is_check_requested = true);
    }
    if settings.pod.is_some() {
        directory.record(Name::RestoreToken).remove()?;
        directory.record(Name::Joining).remove()?;
    }
    if let Some(median) = write_probe::probe(directory.path())? {
        status.update(|state| {
            state.probed_sync_us = u64::try_from(median.as_micros()).unwrap_or(u64::MAX);
        });
        if let Some(warning) = limits::slow_disk_warning(settings, median) {
            limits::warn(status, &warning);
        }
    } else {
        tracing::warn!("the disk is too full to measure its speed");
    }
    Checkpoint::remove_all(directory.path())?;
    opening.incoming().tidy()
}

/// Calls `take`, and repeats it for two seconds while the port or the directory is in use. A
/// process that was killed a moment ago may still hold them.
pub(crate) async fn take_with_retry<T>(take: impl Fn() -> Result<T, Fault>) -> Result<T, Fault> {
    let until = Instant::now() + TAKEN_TIMEOUT;
    loop {
        match take() {
            Err(fault) if fault.kind == FaultKind::InUse && Instant::now() < until => {
                sleep(TAKEN_RETRY).await;
            }
            taken => return taken,
        }
    }
}
