//! Keeps a standby, which is a live copy of another cluster, from being more open than that
//! cluster, its source. `api/worker/call.rs` refuses the calls in two cases:
//!
//! * **The standby presents a certificate to the source, and has no users.** That certificate is
//!   then the source's only protection, so callers on other hosts must present one too.
//! * **The source requires a user, and this member lacks the source's users**, because the source
//!   refuses the member's credentials, or has only just enabled auth. The member then serves no
//!   data to anybody.
//!
//! Each member finds out about the second case when it polls the source. The file `USERS-MISSING`
//! keeps that knowledge over a restart, and a member that cannot reach the source learns it from
//! the other members. It is not replicated state, because each member has its own credentials.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::future::join3;
use metastore_settings::Settings;
use tokio::time::{Instant, sleep};

use super::session::{CHECK_TIMEOUT, Failure, within};
use crate::api::Context;
use crate::api::standby::Task;
use crate::replica::{MemberState, Withheld};
use crate::server::limits;
use crate::source::{SourceAuth, SourceClient, SourceError, ask_for_auth};
use crate::store::directory::{Name, Record};

/// How long a source that does not respond delays the start of a standby without users.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a member asks for the source's auth status. etcd appends a log entry for each call.
const AUTH_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after the file could not be changed.
const RECORD_PAUSE: Duration = Duration::from_secs(10);

/// Whether the first case applies to a connection from `client`.
pub(crate) fn lacks_certificate(settings: &Settings, client: SocketAddr, has_tls: bool) -> bool {
    // The proxy of a service mesh passes on other hosts' calls from another loopback address.
    let is_local = matches!(
        client.ip().to_canonical(),
        IpAddr::V4(Ipv4Addr::LOCALHOST) | IpAddr::V6(Ipv6Addr::LOCALHOST)
    );
    let has_certificate = has_tls && settings.tls.client.trusted_ca_file.is_some();
    !is_local && !has_certificate && settings.guards_source()
}

/// Decides whether the second case applies. The caller may open the client port once this returns.
pub(crate) async fn decide_before_serving(context: &Context) {
    let status = &context.replica.status;
    let Some(standby) = status.standby() else { return };
    if record(context).exists() {
        set_lacks_users(context, true);
    } else if !status.auth().is_enabled() {
        // The source may have enabled auth while this member was down.
        let settings = context.settings().clone();
        let asking = ask_for_auth(&settings, Some(standby.source_cluster_id), START_TIMEOUT);
        if let Some(SourceAuth::Enabled | SourceAuth::Refuses(_)) = Box::pin(asking).await {
            set_lacks_users(context, true);
        }
    }
}

/// Takes note of a poll that has failed.
pub(super) fn note_failure(context: &Context, failure: &Failure) {
    if matches!(failure, Failure::Source(SourceError::Unauthorized(_))) {
        set_lacks_users(context, true);
    }
}

/// The check that follows each successful poll on one connection.
#[derive(Debug, Default)]
pub(super) struct UsersCheck {
    asked_at: Option<Instant>,
}

impl UsersCheck {
    /// Decides whether the second case applies, although the source accepts this member.
    pub(super) async fn run(
        &mut self,
        context: &Context,
        source: &SourceClient,
    ) -> Result<(), SourceError> {
        let has_users = || context.replica.status.auth().is_enabled();
        // If the poll was anonymous, its success proves that auth is off.
        let is_anonymous =
            !source.has_token() && context.settings().follow.tls.client_cert_file.is_none();
        if has_users() || is_anonymous {
            set_lacks_users(context, false);
        } else if self.asked_at.is_none_or(|at| at.elapsed() >= AUTH_INTERVAL) {
            self.asked_at = Some(Instant::now());
            match within(CHECK_TIMEOUT, &source.url, source.is_auth_enabled()).await {
                Ok(is_enabled) => set_lacks_users(context, is_enabled && !has_users()),
                Err(refused @ SourceError::Unauthorized(_)) => return Err(refused),
                // The poll itself reports a source that fails.
                Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Runs for as long as the process.
pub(super) async fn keep(context: &Context) -> Infallible {
    let (never, ..) =
        join3(keep_record(context), learn_from_peers(context), warn_of_open_port(context)).await;
    never
}

fn record(context: &Context) -> Record {
    Record::of(&context.settings().member.data_dir, Name::UsersMissing)
}

fn set_lacks_users(context: &Context, lacks: bool) {
    let status = &context.replica.status;
    let lacked = status.update(|state| std::mem::replace(&mut state.lacks_source_users, lacks));
    if lacks && !lacked {
        context.following.began_refusing.notify_waiters();
        tracing::warn!("{}", Withheld::SourceUsers);
    } else if lacked && !lacks {
        tracing::info!("the source's users no longer keep this member from serving data");
    }
}

/// Makes the file agree with the member's state, and ends the second case in a primary.
async fn keep_record(context: &Context) -> Infallible {
    let mut is_recorded = record(context).exists();
    loop {
        let is_outdated = |state: &MemberState| state.lacks_source_users && state.standby.is_none();
        context.until(|state| state.lacks_source_users != is_recorded || is_outdated(state)).await;
        if is_outdated(&context.replica.status.state()) {
            set_lacks_users(context, false);
        }
        let lacks = context.replica.status.state().lacks_source_users;
        let file = record(context);
        let change = move || if lacks { file.mark() } else { file.remove() };
        match tokio::task::spawn_blocking(change).await {
            Ok(Ok(())) => is_recorded = lacks,
            Ok(Err(fault)) => {
                tracing::error!(%fault, "core cannot record whether it lacks the source's users");
                sleep(RECORD_PAUSE).await;
            }
            Err(_stopping) => sleep(RECORD_PAUSE).await,
        }
    }
}

/// Believes the other members while this one gets no answer from the source itself. A member that
/// has users does not, because another member may merely have a wrong password.
async fn learn_from_peers(context: &Context) -> Infallible {
    let status = &context.replica.status;
    let following = &context.following;
    let must_believe = |state: &MemberState| {
        let mut peers = state.members.iter().filter_map(|member| context.peers.get(member.id));
        state.standby.is_some()
            && !state.lacks_source_users
            && !status.auth().is_enabled()
            && (following.successes(Task::Lag) == 0 || following.is_failing(Task::Lag))
            && peers.any(|peer| peer.lacks_source_users())
    };
    loop {
        // The condition is evaluated again whenever another member responds.
        context.until(must_believe).await;
        set_lacks_users(context, true);
    }
}

/// Shows a warning whenever the first case applies, and ends the streams that were opened before.
async fn warn_of_open_port(context: &Context) -> Infallible {
    let status = &context.replica.status;
    let applies = |state: &MemberState| state.standby.is_some() && !status.auth().is_enabled();
    let finding = context.settings().open_standby_finding();
    loop {
        context.until(applies).await;
        context.following.began_refusing.notify_waiters();
        if let Some(finding) = &finding {
            limits::warn(status, finding);
        }
        context.until(|state| !applies(state)).await;
        if let Some(finding) = &finding {
            status.withdraw_warning(&finding.to_string());
        }
    }
}
