//! Two background tasks that run once for all workers: the lease clock of a sole voter, and the
//! housekeeping that is due each second.

use std::sync::Arc;
use std::time::Duration;

use metastore_settings::PortTlsSettings;
use tokio::time::sleep;

use super::context::{AdmissionControl, Context, ReplicaHandles};
use crate::api::auth::audit;
use crate::clock;

impl Context {
    /// Periodically advances the lease clock of a sole voter, so that leases also expire while its
    /// consensus thread is busy. Never returns.
    pub async fn run_lease_clock(self: Arc<Self>) {
        let timeout = self.settings().raft.election_timeout;
        // Each iteration lets the clock run for about three intervals. So a late iteration does not
        // stop the clock, but a long pause of the whole process does.
        let interval = timeout / 10;
        let span_ms = i64::try_from((timeout / 3).as_millis()).unwrap_or(i64::MAX);
        loop {
            self.replica.leases.keep_running(clock::monotonic_ms(), span_ms);
            sleep(interval).await;
        }
    }

    /// Runs the housekeeping that is due once per second: it updates the admission limits and the
    /// statistics of clients, summarizes refusals, and warns when the peer port becomes
    /// unprotected. Never returns.
    pub async fn run_housekeeping(self: Arc<Self>) {
        let AdmissionControl { rates, permits, busiest, memory, .. } = &self.admission;
        let mut peer_port_was_open = false;
        for second in 1..=u64::MAX {
            sleep(Duration::from_secs(1)).await;
            if second.is_multiple_of(audit::SUMMARY_SECONDS) {
                self.telemetry.refusals.summarize();
            }
            let warning = self.peer_port_warning();
            if !peer_port_was_open && let Some(warning) = warning {
                tracing::warn!("{warning}");
            }
            peer_port_was_open = warning.is_some();
            rates.tidy();
            memory.tick();
            permits.measure_throughput();
            self.adapt_permits_to_latency();
            busiest.sample(rates);
        }
    }

    /// Adapts the number of proposals that may be in flight to the latency of the cluster.
    fn adapt_permits_to_latency(&self) {
        let ReplicaHandles { status, inbox, .. } = &self.replica;
        let is_leader = status.leader() == self.identity.member_id;
        // The capacity of the proposal queue limits the factor by which the permits may grow.
        let factor_max = inbox.scale();
        let permits = &self.admission.permits;
        permits.adapt_to_latency(
            self.longest_round_trip(),
            self.quorum_sync(),
            is_leader,
            factor_max,
        );
    }

    /// The round trip to the most distant other voter.
    fn longest_round_trip(&self) -> Duration {
        let peers = self.voter_ids().into_iter().filter_map(|id| self.peers.get(id));
        peers.map(|peer| peer.shortest_round_trip()).max().unwrap_or_default()
    }

    /// The median duration of the voters' newest log syncs, within which a majority has synced.
    fn quorum_sync(&self) -> Duration {
        let status = &self.replica.status;
        // The voter that is not among the peers is this member.
        let sync_us = |id| self.peers.get(id).map_or(status.last_sync_us(), |peer| peer.sync_us());
        let mut syncs: Vec<_> = self.voter_ids().into_iter().map(sync_us).collect();
        syncs.sort_unstable();
        Duration::from_micros(syncs.get(syncs.len() / 2).copied().unwrap_or_default())
    }

    /// Returns a warning if auth protects the client port, but the peer port is open to clients or
    /// to everyone. A caller on the peer port can join as a member, and so read all data.
    pub fn peer_port_warning(&self) -> Option<&'static str> {
        let status = &self.replica.status;
        let settings = self.settings();
        let listens_for_peers = settings.expects_peers() || status.members().len() > 1;
        if !(status.auth().is_enabled() && listens_for_peers) {
            return None;
        }
        let client = &settings.tls.client;
        let peer = &settings.tls.peer;
        let ca_path =
            |port: &PortTlsSettings| port.trusted_ca_file.as_ref().map(|it| it.path.clone());
        let takes_any_name = peer.allowed_cn.is_empty() && peer.allowed_hostname.is_empty();
        if !settings.peers_are_authenticated() {
            Some(
                "auth is on, but the peer port asks for no certificate, so every program that \
                 reaches it can read and change all keys; use only https:// in \
                 METASTORE_LISTEN_PEER_URLS, with METASTORE_PEER_TRUSTED_CA_FILE",
            )
        } else if takes_any_name && ca_path(client) == ca_path(peer) {
            Some(
                "auth is on, but both ports trust the same CA, so a client's certificate is good as \
                 a member's; set METASTORE_PEER_CERT_ALLOWED_CN, or give the members their own CA",
            )
        } else {
            None
        }
    }
}
