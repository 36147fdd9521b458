//! Verifies that all members support a feature level before the cluster begins to use it.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::state::Worker;

/// How long [`Worker::check_level`] waits for a member whose feature level is not known yet.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Why the cluster cannot use a feature level. Each variant contains the name of the member that
/// prevents it.
#[derive(Debug)]
pub enum Unready {
    /// The member runs a release that does not support the level.
    Older(String),
    /// The member does not respond, so its level is not known.
    Unknown(String),
}

impl Unready {
    /// Explains why `features` cannot be used yet. `features` must be a plural noun, such as "users
    /// and roles".
    pub fn explain(&self, features: &str) -> String {
        match self {
            Self::Older(name) => format!(
                "{features} need this release at every member, and {name:?} runs an older one; \
                 finish the upgrade first"
            ),
            Self::Unknown(name) => format!(
                "{features} need this release at every member, and {name:?} does not answer; \
                 start it, or remove it"
            ),
        }
    }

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

impl Worker {
    /// Checks that every member can apply the commands of a feature level. A member of an older
    /// release would stop at the first log entry with such a command.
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
        let status = &context.replica.status;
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
}
