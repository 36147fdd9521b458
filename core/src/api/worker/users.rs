//! Background work and checks for authentication: verifies that all members support a feature
//! level, such as the level that introduces users, and keeps simple (non-JWT) tokens from expiring
//! while they are in use.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::command::TokenChange;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::state::{AS_MEMBER, Worker};
use crate::api::auth::simple::Timing;
use crate::replica::Role;

/// How long [`Worker::check_level`] waits for a member whose feature level is not known yet.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most tokens in one log entry: 320 kB.
const RENEWED_MAX: usize = 10_000;

/// Why the cluster cannot use a feature level. Each variant contains the name of the member that
/// prevents it.
#[derive(Debug, thiserror::Error)]
pub enum Unready {
    #[error(
        "users and roles need this release at every member, and {0:?} runs an older one; finish \
         the upgrade first"
    )]
    Older(String),
    #[error(
        "users and roles need this release at every member, and {0:?} does not answer; start it, \
         or remove it"
    )]
    Unknown(String),
}

impl Unready {
    /// Describes this as an obstacle to a take-over, in which a standby cluster replaces its
    /// source. `cluster` says which of the two has the member, and `upgrade` is the advice for an
    /// older release.
    pub fn obstacle(&self, cluster: &str, upgrade: &str) -> String {
        match self {
            Self::Older(name) => {
                format!("the {cluster}'s member {name:?} runs an older release; {upgrade}")
            }
            Self::Unknown(name) => {
                format!("the {cluster}'s member {name:?} does not respond; start it, or remove it")
            }
        }
    }
}

impl From<Unready> for Status {
    fn from(unready: Unready) -> Self {
        Self::failed_precondition(format!("metastore: {unready}"))
    }
}

impl Worker {
    /// Checks that every member can apply the commands of a feature level. A member of an older
    /// release would stop at the entry.
    pub async fn check_level(&self, level: u32) -> Result<(), Unready> {
        let until = Instant::now() + CONTACT_TIMEOUT;
        loop {
            match self.find_unready(level) {
                None => return Ok(()),
                Some(Unready::Unknown(_)) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                Some(unready) => return Err(unready),
            }
        }
    }

    /// Finds a member that may not support the level `required`. An older member is reported in
    /// preference to a member that does not respond. Once the cluster has reached the level, all
    /// members support it.
    fn find_unready(&self, required: u32) -> Option<Unready> {
        let context = &self.context;
        let status = &self.context.replica.status;
        if status.state().level >= required {
            return None;
        }
        let members = status.members();
        let mut unknown = None;
        for member in members.iter().filter(|member| member.id != context.identity.member_id) {
            let peer = context.peers.get(member.id).filter(|peer| peer.is_linked());
            match peer.and_then(|peer| peer.level()) {
                Some(level) if level < required => {
                    return Some(Unready::Older(member.name.clone()));
                }
                // A member that was added but has never started is ignored. It has no data yet, and
                // if it runs an older release, it refuses the data.
                None if member.has_started() => {
                    unknown = Some(Unready::Unknown(member.name.clone()));
                }
                _ => {}
            }
        }
        unknown
    }

    /// Periodically renews the simple tokens that were used at this member. The leader also
    /// proposes a tick, which ages all tokens and ends those that were unused for too long. Never
    /// returns.
    pub async fn keep_tokens(self: Arc<Self>) {
        let auth = &self.context.auth;
        let status = &self.context.replica.status;
        let Timing { period, keep } = Timing::of(self.context.settings().auth.token_ttl);
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let tick = TokenChange::Tick { elapsed_ms: ms(period), keep_ms: ms(keep) };
        loop {
            sleep(period).await;
            let mut has_failed = false;
            for hashes in auth.begin_next_period().chunks(RENEWED_MAX) {
                let renewal = Command::Tokens(TokenChange::Renew(hashes.to_vec()));
                // After one failure, the remaining chunks are not proposed.
                if !has_failed {
                    has_failed = self.propose(renewal, AS_MEMBER).await.is_err();
                }
                if has_failed {
                    // These tokens are reported again in the next period.
                    for hash in hashes {
                        drop(auth.in_use.note(*hash));
                    }
                }
            }
            // No tick follows a failed renewal, because it could end tokens that are in use.
            if status.role() == Role::Leader && status.tokens() > 0 && !has_failed {
                // If this fails, tokens last one period longer.
                let _tried = self.propose(Command::Tokens(tick.clone()), AS_MEMBER).await;
            }
        }
    }
}
