//! Maps the paths of the JSON gateway to RPCs. The paths are the same as in etcd.

use std::collections::HashMap;
use std::sync::LazyLock;

use metastore_messages::rpcs::{Kind, RPCS, Rpc, WATCH};
use tonic::Status;

use super::errors::ErrorForm;
use crate::api::wire::json::requests::{INVALID_JSON, IfEmpty};
use crate::api::wire::json::schema::Method;

/// Each path below `/v3/`, with the name of its method. If several services have a method of that
/// name, the first one in `RPCS` is used.
const PATHS: &[(&str, &str)] = &[
    ("kv/range", "Range"),
    ("kv/put", "Put"),
    ("kv/deleterange", "DeleteRange"),
    ("kv/txn", "Txn"),
    ("kv/compaction", "Compact"),
    ("watch", "Watch"),
    ("lease/grant", "LeaseGrant"),
    ("lease/revoke", "LeaseRevoke"),
    ("lease/keepalive", "LeaseKeepAlive"),
    ("lease/timetolive", "LeaseTimeToLive"),
    ("lease/leases", "LeaseLeases"),
    ("kv/lease/revoke", "LeaseRevoke"),
    ("kv/lease/timetolive", "LeaseTimeToLive"),
    ("kv/lease/leases", "LeaseLeases"),
    ("cluster/member/add", "MemberAdd"),
    ("cluster/member/remove", "MemberRemove"),
    ("cluster/member/update", "MemberUpdate"),
    ("cluster/member/list", "MemberList"),
    ("cluster/member/promote", "MemberPromote"),
    ("maintenance/alarm", "Alarm"),
    ("maintenance/status", "Status"),
    ("maintenance/defragment", "Defragment"),
    ("maintenance/hash", "Hash"),
    ("maintenance/hashkv", "HashKV"),
    ("maintenance/snapshot", "Snapshot"),
    ("maintenance/transfer-leadership", "MoveLeader"),
    ("maintenance/downgrade", "Downgrade"),
    ("auth/enable", "AuthEnable"),
    ("auth/disable", "AuthDisable"),
    ("auth/status", "AuthStatus"),
    ("auth/authenticate", "Authenticate"),
    ("auth/user/add", "UserAdd"),
    ("auth/user/get", "UserGet"),
    ("auth/user/list", "UserList"),
    ("auth/user/delete", "UserDelete"),
    ("auth/user/changepw", "UserChangePassword"),
    ("auth/user/grant", "UserGrantRole"),
    ("auth/user/revoke", "UserRevokeRole"),
    ("auth/role/add", "RoleAdd"),
    ("auth/role/get", "RoleGet"),
    ("auth/role/list", "RoleList"),
    ("auth/role/delete", "RoleDelete"),
    ("auth/role/grant", "RoleGrantPermission"),
    ("auth/role/revoke", "RoleRevokePermission"),
    ("lock/lock", "Lock"),
    ("lock/unlock", "Unlock"),
    ("election/campaign", "Campaign"),
    ("election/proclaim", "Proclaim"),
    ("election/leader", "Leader"),
    ("election/observe", "Observe"),
    ("election/resign", "Resign"),
];

/// The error for a watch with an empty body, which would otherwise stay open and never respond.
const NO_WATCH: &str = "metastore: the body has no request; send {\"create_request\":{\"key\":…}}";

/// The RPC to which a path of the gateway leads.
pub(super) struct Route {
    pub rpc: &'static Rpc,
    pub grpc_path: String,
    /// The schema of the RPC's messages, for the conversion from and to JSON.
    pub method: Method,
}

static ROUTES: LazyLock<HashMap<&str, Route>> = LazyLock::new(|| {
    let route = |&(path, name): &(&'static str, &str)| {
        let rpc = RPCS.iter().find(|rpc| rpc.method == name)?;
        let grpc_path = format!("/{}/{name}", rpc.service);
        Some((path, Route { rpc, method: Method::find(&grpc_path)?, grpc_path }))
    };
    PATHS.iter().filter_map(route).collect()
});

fn strip_api_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

pub fn is_gateway_path(path: &str) -> bool {
    strip_api_prefix(path).is_some()
}

impl Route {
    pub(super) fn find(path: &str) -> Option<&'static Self> {
        ROUTES.get(strip_api_prefix(path)?)
    }

    pub(super) fn is_stream(&self) -> bool {
        self.rpc.kind != Kind::Unary
    }

    /// The form of an error that occurs before the first response. As in etcd, a server stream
    /// begins only after its request has been parsed, so invalid JSON is reported as for a unary
    /// call.
    pub(super) fn error_form(&self, error: &Status) -> ErrorForm {
        match self.rpc.kind {
            Kind::Unary => ErrorForm::Body,
            Kind::ServerStream if error.metadata().contains_key(INVALID_JSON) => ErrorForm::Body,
            Kind::ServerStream | Kind::BidiStream => ErrorForm::LastLine,
        }
    }

    /// How a request with an empty body is treated.
    pub(super) fn if_empty(&self) -> IfEmpty {
        match self.rpc.kind {
            Kind::BidiStream if self.rpc.service == WATCH => IfEmpty::Refuse(NO_WATCH),
            Kind::BidiStream => IfEmpty::Nothing,
            Kind::Unary | Kind::ServerStream => IfEmpty::Default,
        }
    }
}

#[cfg(test)]
mod tests {
    use metastore_messages::rpcs::{HEALTH, SOURCE};

    use super::*;

    #[test]
    fn every_rpc_of_etcd_has_a_route_except_health_and_range_stream() {
        assert_eq!(ROUTES.len(), PATHS.len());
        for rpc in RPCS {
            let is_expected =
                ![HEALTH, SOURCE].contains(&rpc.service) && rpc.method != "RangeStream";
            assert_eq!(ROUTES.values().any(|route| route.rpc == rpc), is_expected, "{rpc:?}");
        }
    }
}
