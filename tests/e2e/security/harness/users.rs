//! The requests of the service Auth, and the steps with which tests set up users.

use metastore_messages::authpb::permission::Type;
use metastore_messages::authpb::{Permission, UserAddOptions};
use metastore_messages::etcdserverpb as pb;
use metastore_tests::client::CallResult;
use metastore_tests::client::requests::{bytes, prefix_end};

use crate::harness::caller::Caller;

/// The password that [`Caller::add_user`] gives.
pub(crate) fn password(user: &str) -> String {
    format!("the-password-of-{user}")
}

pub(crate) fn permission(kind: Type, key: &str, end: &str) -> Permission {
    Permission { perm_type: kind.into(), key: bytes(key), range_end: bytes(end) }
}

pub(crate) fn on_prefix(kind: Type, prefix: &str) -> Permission {
    Permission { range_end: prefix_end(prefix.as_bytes()), ..permission(kind, prefix, "") }
}

/// The request of every RPC that takes only the name of a user or of a role.
pub(crate) fn named(name: &str) -> pb::AuthUserGetRequest {
    pb::AuthUserGetRequest { name: name.into() }
}

/// The request of UserGrantRole and of UserRevokeRole.
pub(crate) fn user_role(user: &str, role: &str) -> pb::AuthUserGrantRoleRequest {
    pb::AuthUserGrantRoleRequest { user: user.into(), role: role.into() }
}

pub(crate) fn new_user(name: &str, password: &str) -> pb::AuthUserAddRequest {
    pb::AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() }
}

pub(crate) fn without_password(name: &str) -> pb::AuthUserAddRequest {
    let options = Some(UserAddOptions { no_password: true });
    pb::AuthUserAddRequest { options, ..new_user(name, "") }
}

pub(crate) fn new_password(name: &str, password: &str) -> pb::AuthUserChangePasswordRequest {
    let name = name.into();
    let password = password.into();
    pb::AuthUserChangePasswordRequest { name, password, ..Default::default() }
}

pub(crate) fn credentials(name: &str, password: &str) -> pb::AuthenticateRequest {
    pb::AuthenticateRequest { name: name.into(), password: password.into() }
}

pub(crate) fn grant(role: &str, permission: Permission) -> pb::AuthRoleGrantPermissionRequest {
    pb::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(permission) }
}

pub(crate) fn revocation(role: &str, of: Permission) -> pb::AuthRoleRevokePermissionRequest {
    pb::AuthRoleRevokePermissionRequest { role: role.into(), key: of.key, range_end: of.range_end }
}

impl Caller {
    /// The same connection, with a new token.
    pub(crate) async fn try_login(&self, name: &str, password: &str) -> CallResult<Self> {
        let request = credentials(name, password);
        let response: pb::AuthenticateResponse = self.call("Authenticate", request).await?;
        Ok(self.with_token(&response.token))
    }

    pub(crate) async fn login(&self, name: &str) -> Self {
        self.try_login(name, &password(name)).await.expect("a login")
    }

    /// Adds root, turns auth on, and logs in as root.
    pub(crate) async fn enable_auth(&self) -> Self {
        self.add_root().await;
        self.ask("AuthEnable", ()).await.unwrap();
        self.login("root").await
    }

    pub(crate) async fn add_root(&self) {
        self.ask("UserAdd", new_user("root", &password("root"))).await.unwrap();
        self.ask("UserGrantRole", user_role("root", "root")).await.unwrap();
    }

    /// Adds a user, and a role of the same name with these permissions.
    pub(crate) async fn add_user(&self, name: &str, permissions: &[Permission]) {
        self.ask("UserAdd", new_user(name, &password(name))).await.unwrap();
        self.add_role_of(name, permissions).await;
    }

    /// The same for a user that logs in with a certificate.
    pub(crate) async fn add_certified(&self, name: &str, permissions: &[Permission]) {
        self.ask("UserAdd", without_password(name)).await.unwrap();
        self.add_role_of(name, permissions).await;
    }

    async fn add_role_of(&self, name: &str, permissions: &[Permission]) {
        self.ask("RoleAdd", named(name)).await.unwrap();
        for permission in permissions {
            self.ask("RoleGrantPermission", grant(name, permission.clone())).await.unwrap();
        }
        self.ask("UserGrantRole", user_role(name, name)).await.unwrap();
    }

    /// Adds a user that may read and write the keys below `name/`, and logs in.
    pub(crate) async fn tenant(&self, name: &str) -> Self {
        self.add_user(name, &[on_prefix(Type::Readwrite, &format!("{name}/"))]).await;
        self.login(name).await
    }

    pub(crate) async fn auth_status(&self) -> pb::AuthStatusResponse {
        self.call("AuthStatus", ()).await.unwrap()
    }
}
