//! Which sources a standby supports, and how their versions differ.

use metastore_messages::etcdserverpb as pb;
use pb::auth_client::AuthClient;

use super::client::{SourceClient, TIMEOUT};
use super::error::SourceError;
use super::failure::{CallFailure, Refusal};

impl SourceClient {
    /// Whether a watch from the compacted revision gets its deletes.
    pub fn keeps_compacted_deletes(&self) -> bool {
        is_at_least(&self.version, [3, 5, 16])
    }

    pub fn reports_auth_revision(&self) -> bool {
        is_at_least(&self.version, [3, 5, 0])
    }

    /// Fails if a standby cannot follow this server. [`Self::auth_status`] checks its users.
    pub fn check_supported(&self) -> Result<(), SourceError> {
        let Self { url, version, .. } = self;
        if self.is_grpc_proxy {
            return Err(SourceError::Refused(format!(
                "{url} is etcd's gRPC proxy, which a standby does not support; list the client \
                 URLs of etcd's members in METASTORE_FOLLOW"
            )));
        }
        if !is_at_least(version, [3, 4, 0]) {
            return Err(SourceError::Refused(format!(
                "the source {url} has the version {version:?}, and a standby requires etcd 3.4 or \
                 later; upgrade etcd first"
            )));
        }
        Ok(())
    }

    /// Whether auth is on, and the auth revision. `None`: the source is etcd 3.4, and has neither
    /// users nor roles. With those it fails, because no call would reveal a changed password.
    pub async fn auth_status(&self) -> Result<Option<(bool, u64)>, SourceError> {
        if self.reports_auth_revision() {
            let send = async |channel, it| AuthClient::new(channel).auth_status(it).await;
            let status = self.call(TIMEOUT, pb::AuthStatusRequest {}, send).await?;
            return Ok(Some((status.enabled, status.auth_revision.max(1))));
        }
        if self.has_users_or_roles().await? {
            let Self { url, version, .. } = self;
            return Err(SourceError::Refused(format!(
                "the source {url} is etcd {version} with users or roles, which a standby does not \
                 support; upgrade etcd to 3.5 first, or delete its users and roles"
            )));
        }
        Ok(None)
    }

    async fn has_users_or_roles(&self) -> Result<bool, SourceError> {
        let users = async |channel, it| AuthClient::new(channel).user_list(it).await;
        let roles = async |channel, it| AuthClient::new(channel).role_list(it).await;
        let (users, roles) = tokio::try_join!(
            self.try_call(TIMEOUT, pb::AuthUserListRequest {}, users),
            self.try_call(TIMEOUT, pb::AuthRoleListRequest {}, roles)
        )?;
        match users.and_then(|it| Ok((it.users, roles?.roles))) {
            Ok((users, roles)) => Ok(!users.is_empty() || !roles.is_empty()),
            Err(status) => match CallFailure::of(&status) {
                CallFailure::Refused(Refusal::NoUser | Refusal::Permission) => Ok(true),
                _ => Err(SourceError::of(&self.url, &status)),
            },
        }
    }
}

fn is_at_least(version: &str, least: [u32; 3]) -> bool {
    version.split(['.', '-']).map_while(|it| it.parse::<u32>().ok()).ge(least)
}

#[cfg(test)]
mod tests {
    use super::is_at_least;

    #[test]
    fn versions_are_compared_by_their_numbers() {
        for (version, expected) in [
            ("3.5.16", true),
            ("3.10.0", true),
            ("3.6.0-rc.1", true),
            ("3.5.9", false),
            ("3.4.37", false),
            ("", false),
        ] {
            assert_eq!(is_at_least(version, [3, 5, 16]), expected, "{version}");
        }
    }
}
