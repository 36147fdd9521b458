//! Verifies that all members support a feature level before the cluster begins to use it.

use std::time::Duration;

use metastore_domain::machine::level::LEVEL_AUTH;
use tokio::time::{Instant, sleep};

use super::state::Worker;

/// How long [`Worker::check_level`] waits for a member whose feature level is not known yet.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why the cluster cannot use a feature level. Each variant contains the name of the member that
/// prevents it.
#[derive(Debug, thiserror::Error)]
pub enum Unready {
    #[error("{0:?} runs an older release; finish the upgrade first")]
    Older(String),
    /// The member does not respond, so its level is not known.
    #[error("{0:?} does not answer; start it, or remove it")]
    Unknown(String),
}

/// Why the cluster cannot get its first user or role.
#[derive(Debug, thiserror::Error)]
#[error(
    "users and roles need every member for their first change, because a member that missed it \
     would serve everyone, and {0}"
)]
pub struct FirstUserRefused(Unready);

impl Worker {
    /// Checks that every member would learn of the first user or role. Later changes require only a
    /// quorum.
    pub async fn check_first_user(&self) -> Result<(), FirstUserRefused> {
        if self.context.replica.status.auth().is_used() {
            return Ok(());
        }
        self.check_level(LEVEL_AUTH).await.map_err(FirstUserRefused)
    }

    /// Checks that every member responds, and can apply the commands of a feature level. A member
    /// that lacks the level would stop at the first log entry with such a command.
    async fn check_level(&self, level: u32) -> Result<(), Unready> {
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
    /// preference to a member that does not respond.
    fn find_unready(&self, required: u32) -> Option<Unready> {
        let context = &self.context;
        let members = context.replica.status.members();
        let mut unknown = None;
        for member in members.iter().filter(|member| member.id != context.identity.member_id) {
            let peer = context.peers.get(member.id).filter(|peer| peer.is_linked());
            match peer.and_then(|peer| peer.level()) {
                Some(level) if level < required => {
                    return Some(Unready::Older(member.name.clone()));
                }
                // A member that was added but has never started is ignored. It has no data yet, and
                // if it lacks the level, it refuses the data.
                None if member.has_started() => {
                    unknown = Some(Unready::Unknown(member.name.clone()));
                }
                _ => {}
            }
        }
        unknown
    }
}
