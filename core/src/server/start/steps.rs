//! The loop of a start: it reads the disk, asks the domain for the next step, and performs that
//! step, until the data is open.
//!
//! A member runs either on a host or as a pod of a StatefulSet. A pod asks its *siblings*, which
//! are the other pods, whether they have data. The *listed* members are the cluster's first
//! members, which the settings or DNS name.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Fault;
use metastore_domain::cluster::siblings::Replicas;
use metastore_domain::cluster::start::{self, Data, Disk, Facts, StartProgress, StartStep};
use metastore_messages::peer::Introduction;
use tokio::time::sleep;

use super::restores::Attempts;
use super::{evidence, explain, facts, local_steps, second_store, waits};
use crate::replica::{Phase, Waiting};
use crate::server::cluster::bootstrap::{self, Responses};
use crate::server::cluster::{join, repair, restored, resync};
use crate::server::in_use::retry_while_in_use;
use crate::server::limits;
use crate::server::net::srv;
use crate::server::open::{self, FirstMembers, Opened, Opening};
use crate::server::peer_port;
use crate::server::peers::{self, PeerThread};
use crate::server::pod::{discovery, rejoin, set_aside};
use crate::store::directory::{Aside, Incarnation};

/// The pause before a member on a host asks the others again.
const ROUND: Duration = Duration::from_millis(250);

/// The state of a start, from its first step until the data is open.
pub(crate) struct Start {
    /// The settings, the data directory and the status, which all steps share.
    pub opening: Opening,
    /// What the earlier steps have done, and learned from other members.
    progress: StartProgress,
    first_members: FirstMembers,
    /// The thread of the peer port, once the step `Listen` has started it.
    peers: Option<PeerThread>,
    /// The last responses of the listed members.
    responses: Responses,
    /// Why the sidecar allows no empty store, as it has said last.
    objection: Waiting,
    restore_attempts: Attempts,
    /// The reason for waiting that was logged last.
    logged_reason: String,
    /// Damaged data cannot be set aside, because the other pods have no quorum or because moving it
    /// has failed. A restart to join again would therefore not help.
    must_keep_damaged_data: bool,
}

impl Start {
    pub(crate) fn new(opening: Opening) -> Self {
        Self {
            first_members: FirstMembers::of(&opening.settings),
            opening,
            progress: StartProgress::default(),
            peers: None,
            responses: Responses::default(),
            objection: Waiting::default(),
            restore_attempts: Attempts::default(),
            logged_reason: String::new(),
            must_keep_damaged_data: false,
        }
    }

    /// Takes steps until the data is open. It may be cancelled at any moment, as by a crash.
    pub(crate) async fn run(&mut self) -> Result<(Opened, PeerThread), Fault> {
        let mut previous_facts = None;
        let opened = loop {
            let facts = self.gather_facts().await?;
            let step = start::next(&facts);
            tracing::debug!(%step, "the start takes a step");
            let may_repeat = step.restores() || matches!(step, StartStep::Join(_));
            match step {
                StartStep::Open => break self.opening.blocking(open::open).await?,
                StartStep::Create(list) => {
                    let first_members = self.first_members.clone();
                    let create = move |opening: &Opening| {
                        let opened = open::create(opening, &first_members, &list)?;
                        if list.is_empty() {
                            second_store::mark_empty_start(opening)?;
                        }
                        Ok(opened)
                    };
                    break self.opening.blocking(create).await?;
                }
                // If the previous step has changed no fact, the loop would never end. A failed
                // restore or join is the exception: it is repeated after a pause.
                _ if previous_facts.as_ref() == Some(&facts) && !may_repeat => {
                    return Err(Fault::unusable(format!(
                        "core could not {step}; check the files in METASTORE_DATA_DIR"
                    )));
                }
                _ => self.perform(&step, &facts).await?,
            }
            self.progress.note(&step);
            previous_facts = Some(facts);
        };
        self.opening.status.sidecar.want_evidence(false);
        let peers = self.peers.take().ok_or_else(|| Fault::system("the peer port is not open"))?;
        Ok((opened, peers))
    }

    /// Collects what decides the next step: the contents of the data directory, what the settings
    /// ask for, and what the earlier steps have learned.
    async fn gather_facts(&self) -> Result<Facts, Fault> {
        let disk = self.opening.blocking(|it| Ok(facts::read_disk(&it.settings))).await?;
        let lists_others = self.first_members.members.len() > 1;
        let options = facts::start_options(&self.opening.settings, lists_others);
        Ok(Facts { disk, options, progress: self.progress.clone() })
    }

    /// Performs one step. [`StartStep`] documents each of them.
    async fn perform(&mut self, step: &StartStep, facts: &Facts) -> Result<(), Fault> {
        // The clone leaves `self` free for the steps that change it.
        let opening = &self.opening.clone();
        let Opening { settings, directory, status, .. } = opening;
        match step {
            StartStep::Refuse(refusal) => return Err(explain::fault(settings, *refusal)),
            StartStep::Wait(why) => {
                let waiting =
                    waits::describe(settings, facts, &self.responses, &self.objection, why);
                self.wait(waiting).await;
            }
            StartStep::AwaitCalls => evidence::await_calls(opening).await?,
            StartStep::AskSidecar => {
                let objection = evidence::sidecar_objection(settings, status);
                self.progress.may_begin_empty = Some(objection.is_none());
                self.objection = objection.unwrap_or_default();
            }
            StartStep::Listen => self.listen(&facts.disk).await?,
            StartStep::AskForQuorum => {
                let others_have_quorum = rejoin::others_have_quorum(opening).await;
                self.progress.others_have_quorum = Some(others_have_quorum);
                // Damaged data is set aside only if the other pods have a quorum.
                self.must_keep_damaged_data = !others_have_quorum;
            }
            StartStep::AskWhoHasData => self.ask_siblings(facts.disk.is_restored).await?,
            StartStep::AskBootstrapState => {
                let (incarnation, me) = self.introduce()?;
                let (listed, responses) =
                    bootstrap::ask_listed(&self.first_members, &incarnation, &me).await;
                self.progress.listed = Some(listed);
                self.responses = responses;
            }
            StartStep::Agree(list) => self.responses.store_agreement(directory, list)?,
            StartStep::Join(ordinals) => self.join(ordinals).await?,
            StartStep::Restore | StartStep::Copy | StartStep::Promote => {
                match self.restore_attempts.reason_for_pause() {
                    Some(waiting) => self.wait(waiting).await,
                    None => self.restore_attempts.attempt(opening, step).await?,
                }
            }
            StartStep::CheckCluster => {
                if let Some(pod) = &settings.pod {
                    let cluster_id = opening.identity()?.cluster_id;
                    discovery::wait_while_second_cluster_exists(pod, cluster_id, status).await;
                }
            }
            StartStep::Replace => resync::replace_different(opening).await?,
            StartStep::Repair => repair::fetch_before_opening(opening).await?,
            _ => self.perform_locally(step, facts).await?,
        }
        Ok(())
    }

    /// Performs a step that needs only the disk, on a thread that may block.
    async fn perform_locally(&mut self, step: &StartStep, facts: &Facts) -> Result<(), Fault> {
        let sets_aside = matches!(step, StartStep::SetAside(_));
        let step = step.clone();
        let facts = facts.clone();
        let result = self.opening.blocking(move |it| local_steps::perform(it, &step, &facts)).await;
        if sets_aside && result.is_err() {
            self.must_keep_damaged_data = true;
        }
        result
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

        // Data that is damaged, or differs from the majority's, is replaced by a snapshot.
        let needs_snapshot = disk.differs || disk.is_damaged;
        // If the peer URLs come from the data directory and not from the settings, the directory
        // may be a copy of the real member's. The snapshot is then fetched only after another
        // member has called this one at those URLs, so the peer port must be open.
        let awaits_call = settings.has_stored_peer_urls() && needs_snapshot;
        let has_peers = self.first_members.members.len() > 1 || awaits_call || disk.is_joining;
        // A lone member on a host binds no peer URL here.
        let sockets = if has_peers || settings.pod.is_some() {
            retry_while_in_use(|| peer_port::bind(settings)).await?
        } else {
            Vec::new()
        };
        self.peers = Some(peers::start(settings, calls.clone(), sockets)?);
        Ok(())
    }

    /// Returns the directory's incarnation (its random id) and this member's handshake. From now
    /// on, the peer port tells the other members that this member has no data.
    fn introduce(&self) -> Result<(Incarnation, Introduction), Fault> {
        let incarnation = self.opening.directory.ensure_incarnation()?;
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
            self.progress.siblings = Some((Replicas::Configured(0), answers));
            return Ok(());
        };
        let replicas = discovery::replicas(pod, &self.opening.status);
        if !is_restored {
            self.first_members = discovery::first_members(&settings, pod, &replicas);
            // This is called only so that the peer port reports that this pod has no data.
            self.introduce()?;
        }
        self.progress.siblings = Some((replicas, discovery::ask_siblings(pod).await));
        Ok(())
    }

    /// Tries once to join the cluster through the pods with these `ordinals`. If there are none, it
    /// tries the listed members that have data, or else the member that has called this one. After
    /// a failure, it pauses.
    async fn join(&mut self, ordinals: &[u32]) -> Result<(), Fault> {
        // The leader calls back, and recognizes this member by its introduction.
        self.introduce()?;
        self.opening.status.sidecar.want_evidence(false);
        let settings = Arc::clone(&self.opening.settings);
        // The pod's settings, if the join goes through its siblings.
        let through_siblings = if ordinals.is_empty() { None } else { settings.pod.as_ref() };
        let is_through_caller = through_siblings.is_none() && self.responses.with_data.is_empty();
        let urls = match through_siblings {
            Some(pod) => ordinals.iter().map(|ordinal| pod.url_of(*ordinal)).collect(),
            None if is_through_caller => evidence::caller_urls(&self.opening.directory),
            None => self.responses.with_data.clone(),
        };
        let Err(error) = join::join(&self.opening, &self.first_members, &urls).await else {
            return Ok(());
        };
        let mut why = format!("this member cannot join the cluster: {error}");
        if is_through_caller {
            why = format!("{why}; {}", evidence::caller_remedy(&self.opening.directory));
        }
        if let Some(pod) = through_siblings
            && let Some((replicas, _)) = &self.progress.siblings
        {
            why = discovery::prefix_replicas_cause(why, pod, replicas);
        }
        if settings.pod.is_some() && error.lacks_space {
            set_aside::advise_deletion(Aside::of(&settings.member.data_dir)).await;
        }
        self.wait(why.into()).await;
        Ok(())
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
        sleep(if self.opening.settings.pod.is_some() { discovery::SURVEY_PAUSE } else { ROUND })
            .await;
    }

    /// Decides how the process continues after a fault. `Ok` means that it restarts, and an error
    /// that it exits.
    ///
    /// A member of a cluster restarts to repair a damaged store. A pod also restarts, and joins
    /// again, after other damage or after its removal from the cluster.
    pub(crate) fn after_fault(&self, fault: Fault) -> Result<(), Fault> {
        let rejoin =
            |fault| rejoin::request_after_fault(fault, &self.opening, self.must_keep_damaged_data);
        if !self.progress.is_listening {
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
