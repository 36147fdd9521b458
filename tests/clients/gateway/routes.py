"""Every route and alias but those of users, with requests that succeed and requests that fail."""

import base64
import hashlib
import json
import socket

from clients.gateway import differences
from clients.gateway.client import Client, b64

A, B, END = b64("a"), b64("b"), b64("z")


def kv(client: Client) -> None:
    post = client.post
    post("kv/range", {"key": A})
    post("kv/put", {"key": A, "value": b64("1")})
    post("kv/put", {"key": A, "value": b64("2"), "prev_kv": True})
    post("kv/put", {"key": B})
    post("kv/put", {"key": b64("c"), "value": "+/+/AA=="})
    post("kv/put", {"key": A, "ignore_value": True})
    for refused in ({}, {"key": A, "lease": 99}, {"key": END, "ignore_value": True}):
        post("kv/put", refused)
    post("kv/range", {"key": A})
    for options in (
        {},
        {"limit": 1},
        {"keys_only": True},
        {"count_only": True},
        {"serializable": True},
        {"revision": 2},
        {"revision": 999},
        {"sort_order": "DESCEND", "sort_target": "MOD"},
        {"min_mod_revision": 5, "max_create_revision": 4},
    ):
        post("kv/range", {"key": A, "range_end": END} | options)
    post("kv/range", {"key": A, "range_end": ""})
    post("kv/deleterange", {"key": b64("aa"), "range_end": ""})
    post("kv/deleterange", {"key": END})
    post("kv/deleterange", {"key": B, "range_end": END, "prev_kv": True})
    post("kv/deleterange", {})
    post("kv/compaction", {"revision": 3, "physical": True})
    post("kv/compaction", {"revision": 3})
    post("kv/compaction", {"revision": 999})
    post("kv/range", {"key": A, "revision": 2})


def transactions(client: Client) -> None:
    key = b64("txn")
    put, get = {"request_put": {"key": key, "value": A}}, {"request_range": {"key": key}}
    client.post("kv/txn", {})
    client.post("kv/txn", {"success": [put, {"request_txn": {}}, {"request_txn": {"success": [get]}}]})
    for compare in (
        {"target": "VALUE", "value": A},
        {"target": "VALUE", "result": "NOT_EQUAL", "value": A},
        {"target": "CREATE", "create_revision": 0},
        {"target": "MOD", "result": "GREATER", "mod_revision": "1"},
        {"result": "LESS", "version": 1},
        {"target": "LEASE", "lease": 0, "range_end": END},
    ):
        client.post("kv/txn", {"compare": [{"key": key} | compare], "success": [get]})
    delete = {"request_delete_range": {"key": key, "prev_kv": True}}
    client.post("kv/txn", {"compare": [{"key": key, "version": 9}], "failure": [delete]})
    for refused in ([put, put], [{}], [get] * 129):
        client.post("kv/txn", {"success": refused})


def leases(client: Client) -> None:
    post = client.post
    for lease, prefix in ((1, "lease"), (-(2**63), "kv/lease")):
        post("lease/grant", {"ID": lease, "TTL": 200})
        post("lease/grant", {"ID": lease, "TTL": 200})
        post("kv/put", {"key": b64("leased"), "lease": lease})
        post("kv/range", {"key": b64("leased")})
        post(f"{prefix}/timetolive", {"ID": lease, "keys": True}, varying={"TTL"})
        post(f"{prefix}/leases")
        post(f"{prefix}/revoke", {"ID": lease})
        post(f"{prefix}/revoke", {"ID": lease})
        post(f"{prefix}/timetolive", {"ID": lease})
        post(f"{prefix}/leases")
    post("lease/grant", {"ID": 2, "TTL": 2**62})
    post("lease/revoke", {"ID": post("lease/grant", {"TTL": 200}, varying={"ID"}).get("ID")})


def members(client: Client) -> None:
    def post(verb: str, body: dict[str, object]) -> dict[str, dict[str, str]]:
        # Members are listed by id, so only the list of one member is the same.
        return client.post(f"cluster/member/{verb}", body, varying={"ID", "members"})

    client.post("cluster/member/list", varying={"ID"})
    client.post("cluster/member/list", {"linearizable": True}, varying={"ID"})
    # The learner never starts. Its port is held, so that the server dials nothing else.
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        urls = [f"http://127.0.0.1:{held.getsockname()[1]}"]
        learner = post("add", {"peerURLs": urls, "isLearner": True}).get("member", {}).get("ID")
        post("add", {"peerURLs": ["no URL"]})
        post("update", {"ID": learner, "peerURLs": urls})
        post("promote", {"ID": learner})
        client.post("cluster/member/remove", {"ID": learner}, varying={"ID"})
        post("update", {"ID": 1, "peerURLs": urls})
    post("promote", {"ID": 1})
    post("remove", {"ID": str(2**64 - 1)})


def maintenance(client: Client) -> None:
    post = client.post
    varying = {"leader", "raftIndex", "raftTerm", "raftAppliedIndex", "dbSize", "dbSizeInUse", "dbSizeQuota"}
    # etcd sets its versions some time after its start.
    status = client.until("maintenance/status", "", lambda it: it.get("storageVersion") == "3.7.0", varying)
    own = status.get("leader")
    post("maintenance/defragment")
    post("maintenance/hash", varying={"hash"})
    post("maintenance/hashkv")
    post("maintenance/hashkv", {"revision": 999})
    with client.differing(differences.MOVE_LEADER, r'^200 .*\n\{"header":\{[^{}]*\}\}$'):
        post("maintenance/transfer-leadership", {"targetID": own})
    post("maintenance/transfer-leadership", {"targetID": 1})
    post("maintenance/alarm")
    post("maintenance/alarm", {"action": "ACTIVATE", "memberID": own, "alarm": "NOSPACE"})
    post("maintenance/alarm", {"action": "GET"})
    post("kv/put", {"key": A})
    post("maintenance/alarm", {"action": "DEACTIVATE", "memberID": own, "alarm": "NOSPACE"})


def downgrade(client: Client) -> None:
    for action in ("VALIDATE", "ENABLE"):
        for version in ("", "3", "v3.6", "3.0", "3.5.9", "3.7", "4.0.0-rc.1"):
            client.post("maintenance/downgrade", {"action": action, "version": version})
    client.post("maintenance/downgrade", {"action": "CANCEL", "version": "any"})
    client.post("maintenance/downgrade", {"action": 7})
    with client.differing(differences.DOWNGRADE, r"^400 .*invalid downgrade target version"):
        client.post("maintenance/downgrade", {"action": "VALIDATE", "version": "3.6"})


def snapshot(client: Client) -> None:
    """The files differ. Each ends with its own SHA-256."""
    with client.stream("maintenance/snapshot", "") as call:
        call.head()
        lines = b"".join(call.chunks).splitlines()
    blobs = [base64.b64decode(json.loads(line)["result"]["blob"]) for line in lines]
    is_whole = len(blobs) > 1 and hashlib.sha256(b"".join(blobs[:-1])).digest() == blobs[-1]
    client.note("the snapshot's checksum is right", str(is_whole))


def locks(client: Client) -> None:
    post, name = client.post, b64("lock")
    for lease in (17, 18, -31):
        post("lease/grant", {"ID": lease, "TTL": 200})
    post("lock/lock", {"name": name, "lease": 17})
    post("lock/lock", {"name": name, "lease": 17})
    with client.stream("lock/lock", {"name": name, "lease": 18}) as waiter:
        client.until("kv/range", {"key": b64("lock/12")}, lambda found: "kvs" in found)
        post("lock/unlock", {"key": b64("lock/11")})
        waiter.whole()
    with client.stream("lock/lock", {"name": name, "lease": 17}):
        client.until("kv/range", {"key": b64("lock/11")}, lambda found: "kvs" in found)
    # The waiter has closed its connection.
    client.until("kv/range", {"key": b64("lock/11")}, lambda found: "kvs" not in found)
    post("lock/lock", {"lease": -31})
    post("lock/lock", {"name": name, "lease": 99})
    post("lock/unlock", {"key": b64("lock/none")})
    post("lock/unlock", {})
    with client.stream("lock/lock", {"name": name, "lease": 17}) as waiter:
        client.until("kv/range", {"key": b64("lock/11")}, lambda found: "kvs" in found)
        post("lease/revoke", {"ID": 17})
        with client.differing(differences.EXPIRED_WAITER, r"^500 .*mutex: session is expired"):
            waiter.whole()
    for lease in (18, -31):
        post("lease/revoke", {"ID": lease})


def election(client: Client) -> None:
    post, name = client.post, b64("election")
    for lease in (86, 87):
        post("lease/grant", {"ID": lease, "TTL": 200})
    post("election/leader", {"name": name})
    post("election/campaign", {"name": name, "lease": 99})
    first = post("election/campaign", {"name": name, "lease": 86, "value": A}).get("leader", {})
    post("election/campaign", {"name": name, "lease": 86, "value": A})
    post("election/leader", {"name": name})
    with client.stream("election/observe", {"name": name}) as observer:
        observer.lines(1)
        post("election/proclaim", {"leader": first, "value": B})
        observer.line()
        with client.stream("election/campaign", {"name": name, "lease": 87, "value": END}) as candidate:
            client.until("kv/range", {"key": b64("election/57")}, lambda found: "kvs" in found)
            post("election/resign", {"leader": first})
            candidate.whole()
        observer.line()
    for verb in ("proclaim", "resign"):
        for body in ({"leader": first}, {"leader": {}}, {}):
            post(f"election/{verb}", body)
    for lease in (86, 87):
        post("lease/revoke", {"ID": lease})


def proclaim_without_key(client: Client) -> None:
    """The last scenario of its server, because only etcd writes."""
    with client.differing(differences.PROCLAIM, r"^500 .*election: not leader"):
        client.post("election/proclaim", {"leader": {"key": b64("anywhere")}, "value": A})


def deadline(client: Client) -> None:
    """The last scenario of its server, because the waiter's key may or may not be written."""
    client.post("kv/put", {"key": b64("held/for ever")})
    client.post("lock/lock", {"name": b64("held")}, {"Grpc-Timeout": "200m"}, varying={"message"})
