"""Drives a fresh server with python-etcd3, over TLS and as a user: `users.py ENDPOINT CA_FILE`."""

import sys
from collections.abc import Callable
from urllib.parse import urlsplit

import etcd3
import grpc
from etcd3 import etcdrpc
from etcd3.etcdrpc import auth_pb2

WAIT_S = 20


def connect(user: str | None = None, password: str | None = None) -> etcd3.Etcd3Client:
    url = urlsplit(sys.argv[1])
    return etcd3.client(url.hostname, url.port, ca_cert=sys.argv[2], user=user, password=password, timeout=WAIT_S)


def refused(call: Callable[[], object], code: grpc.StatusCode, text: str) -> None:
    try:
        call()
    except grpc.RpcError as error:
        assert (error.code(), error.details()) == (code, f"etcdserver: {text}"), error
    else:
        raise AssertionError(f"not refused with {text!r}")


def grant(prefix: bytes) -> etcdrpc.AuthRoleGrantPermissionRequest:
    end = etcd3.utils.increment_last_byte(prefix)
    permission = auth_pb2.Permission(permType=auth_pb2.Permission.READWRITE, key=prefix, range_end=end)
    return etcdrpc.AuthRoleGrantPermissionRequest(name="app", perm=permission)


def main() -> None:
    anonymous = connect()
    # The library can log in, but has no methods for users and roles.
    auth = etcdrpc.AuthStub(anonymous.channel)
    for name in ("root", "app"):
        auth.UserAdd(etcdrpc.AuthUserAddRequest(name=name, password=f"{name}'s password"), WAIT_S)
        auth.RoleAdd(etcdrpc.AuthRoleAddRequest(name=name), WAIT_S)
        auth.UserGrantRole(etcdrpc.AuthUserGrantRoleRequest(user=name, role=name), WAIT_S)
    auth.RoleGrantPermission(grant(b"app/"), WAIT_S)
    auth.AuthEnable(etcdrpc.AuthEnableRequest(), WAIT_S)

    app = connect("app", "app's password")
    events, cancel = app.watch_prefix("app/")
    lease = app.lease(60)
    app.put("app/a", "1", lease=lease)
    assert app.get("app/a")[0] == next(events).value == b"1"
    assert lease.refresh()[0].TTL == 60
    refused(lambda: app.put("more/a", "1"), grpc.StatusCode.PERMISSION_DENIED, "permission denied")
    refused(lambda: anonymous.get("app/a"), grpc.StatusCode.INVALID_ARGUMENT, "user name is empty")
    failed = "authentication failed, invalid user ID or password"
    refused(lambda: connect("app", "wrong"), grpc.StatusCode.INVALID_ARGUMENT, failed)
    print("ok python_user_has_the_rights_of_its_role")

    # The library logs in once, and never again.
    auth.RoleGrantPermission(grant(b"more/"), WAIT_S, metadata=connect("root", "root's password").metadata)
    app.put("more/a", "1")
    app.put("app/a", "2")
    assert next(events).value == b"2"
    cancel()
    print("ok python_token_and_watch_outlive_a_changed_role")


if __name__ == "__main__":
    main()
