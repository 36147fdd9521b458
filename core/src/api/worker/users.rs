//! What the member itself does for users: it checks that all members know them, and keeps the
//! tokens that are in use.

use std::sync::Arc;
use std::time::Duration;

use metastore_domain::Command;
use metastore_domain::command::TokenChange;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::state::{AS_MEMBER, Worker};
use crate::api::auth::simple::Timing;
use crate::replica::Role;

/// How long a change waits for the first contact with a member, and how often it looks.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The most tokens in one log entry: 320 kB.
const RENEWED_MAX: usize = 10_000;

/// A member that keeps the cluster from having users, by its name.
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
    /// Why the source or the standby, which `cluster` names, is not ready for a take-over.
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
            match self.unready(level) {
                None => return Ok(()),
                Some(Unready::Unknown(_)) if Instant::now() < until => sleep(POLL_INTERVAL).await,
                Some(unready) => return Err(unready),
            }
        }
    }

    /// A member that may not know the level. Once the cluster has it, all members do.
    fn unready(&self, required: u32) -> Option<Unready> {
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
                // A member that is only announced has no data. If it is old, it refuses the data.
                None if member.has_started() => {
                    unknown = Some(Unready::Unknown(member.name.clone()));
                }
                _ => {}
            }
        }
        unknown
    }

    /// Reports the simple tokens that were used here. On the leader, also lets time pass for the
    /// others. Never returns.
    pub async fn keep_tokens(self: Arc<Self>) {
        let auth = &self.context.auth;
        let status = &self.context.replica.status;
        let Timing { period, keep } = Timing::of(self.context.settings().auth.token_ttl);
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let tick = TokenChange::Tick { elapsed_ms: ms(period), keep_ms: ms(keep) };
        loop {
            sleep(period).await;
            let mut has_failed = false;
            for hashes in auth.next_period().chunks(RENEWED_MAX) {
                let renewal = Command::Tokens(TokenChange::Renew(hashes.to_vec()));
                has_failed = has_failed || self.propose(renewal, AS_MEMBER).await.is_err();
                if has_failed {
                    // These tokens are reported again in the next period.
                    hashes.iter().for_each(|hash| drop(auth.in_use.note(*hash)));
                }
            }
            if status.role() == Role::Leader && status.tokens() > 0 && !has_failed {
                // If this fails, tokens last one period longer.
                let _tried = self.propose(Command::Tokens(tick.clone()), AS_MEMBER).await;
            }
        }
    }
}
