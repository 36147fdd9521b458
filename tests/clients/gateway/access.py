"""Who may call: users and tokens, origins and hosts."""

import base64

from clients.gateway import differences
from clients.gateway.client import Client, b64

OWN, OTHER = {"key": b64("app/a")}, {"key": b64("other")}
PERMISSION = {"key": b64("app/"), "range_end": b64("app0")}
WATCH = {"create_request": OWN}

ALLOWED_ORIGIN = "http://page.example:8080"
FOREIGN_ORIGIN = "http://foreign.example:8080"
ALLOWED_HOSTS = "127.0.0.1,store.example"


def users_and_roles(client: Client) -> None:
    for route, body in (
        ("status", {}),
        ("enable", {}),
        ("authenticate", {"name": "root", "password": "pw"}),
        ("user/add", {"name": "root", "password": "pw"}),
        ("user/add", {"name": "root", "password": "pw"}),
        ("user/add", {"name": "app", "password": "old"}),
        ("user/add", {"name": 'é"<\n😀', "options": {"no_password": True}}),
        ("user/add", {}),
        ("user/changepw", {"name": "app", "password": "pw"}),
        ("user/list", {}),
        ("user/delete", {"name": 'é"<\n😀'}),
        ("user/delete", {"name": "none"}),
        ("role/add", {"name": "root"}),
        ("role/add", {"name": "app"}),
        ("role/add", {"name": "spare"}),
        ("role/grant", {"name": "app", "perm": {"permType": "READWRITE"} | PERMISSION}),
        ("role/grant", {"name": "app", "perm": OTHER}),
        ("role/get", {"role": "app"}),
        ("role/revoke", {"role": "app"} | OTHER),
        ("role/revoke", {"role": "app"} | OTHER),
        ("role/list", {}),
        ("user/grant", {"user": "root", "role": "root"}),
        ("user/grant", {"user": "app", "role": "app"}),
        ("user/grant", {"user": "app", "role": "spare"}),
        ("user/get", {"name": "app"}),
        ("user/revoke", {"name": "app", "role": "spare"}),
        ("role/delete", {"role": "spare"}),
        ("role/get", {"role": "spare"}),
    ):
        client.post(f"auth/{route}", body)
    client.refused("auth/user/get", {"name": 1})


def tokens(client: Client) -> None:
    """Follows `users_and_roles`."""
    post = client.post
    post("auth/enable")
    post("auth/authenticate", {"name": "app", "password": "old"})
    root, app = (post("auth/authenticate", {"name": name, "password": "pw"}).get("token") for name in ("root", "app"))
    for headers in (
        {},
        {"Authorization": app},
        {"Authorization": f"Bearer {app}"},
        {"Authorization": f"bearer {app}"},
        {"Authorization": "Basic " + base64.b64encode(b"app:pw").decode()},
        {"Authorization": "wrong.1"},
        {"Grpc-Metadata-Token": app},
        {"Token": app},
        {"Cookie": f"token={app}"},
    ):
        post("kv/range", OWN, headers)
    as_app = {"Authorization": app}
    post("kv/put", OTHER, as_app)
    post("auth/user/list", "", as_app)
    post("lease/grant", {"ID": 5, "TTL": 200}, as_app)
    post("lock/lock", {"name": b64("app/lock"), "lease": 5}, as_app)
    post("lock/lock", {"name": b64("other"), "lease": 5}, as_app)
    post("lock/unlock", {"key": b64("app/lock/5")})
    post("auth/status", "", {"Authorization": root})
    streams_of_users(client, app)
    client.request("GET", "/debug/vars", varying={"body"})
    post("auth/disable", "", as_app)
    post("auth/disable", "", {"Authorization": root})


def streams_of_users(client: Client, app: str) -> None:
    for body, headers in (
        (WATCH, {"Authorization": app}),
        ({"create_request": OTHER}, {"Authorization": app}),
        (WATCH, {}),
    ):
        with client.stream("watch", body, headers) as call:
            call.lines(1)
    with client.stream("maintenance/snapshot", "", {"Authorization": app}) as call:
        call.lines(2)
    with client.differing(
        differences.ERROR_FIELDS, r'^403 (?=.*"grpc_code":7)(?=.*"http_code":403).*"http_status":"Forbidden"'
    ):
        client.post("maintenance/snapshot", "", {"Authorization": app})
    with client.websocket("watch", {"Sec-WebSocket-Protocol": f"Bearer, {app}"}) as call:
        call.send(WATCH)
        call.message()
    with client.differing(differences.WEBSOCKET_AUTHORIZATION, r'"created":true\}\}$'):
        with client.websocket("watch", {"Authorization": app}) as call:
            call.send(WATCH)
            call.message()
    with client.differing(differences.COOKIE, r'"canceled":true.*user name is empty'):
        with client.websocket("watch", {"Cookie": f"token={app}"}) as call:
            call.send(WATCH)
            call.message()


def any_origin(client: Client) -> None:
    origin = {"Origin": FOREIGN_ORIGIN}
    client.post("kv/range", OTHER, origin | {"Host": "any.example"})
    client.request("GET", "/version", "", origin, varying={"body"})
    client.request("GET", "/health", "", origin, varying={"content-type"})
    with client.differing(differences.HEALTH_TYPE, r"^200 \| content-type: application/json"):
        client.request("GET", "/health")
    for path in ("/v3/kv/put", "/health", "/none"):
        client.request("OPTIONS", path, "", origin | {"Access-Control-Request-Method": "POST"})


def no_origins(client: Client) -> None:
    with client.differing(differences.NO_ORIGINS, r"^403 (?!.*access-control)"):
        client.post("kv/range", OTHER, {"Origin": FOREIGN_ORIGIN, "Content-Type": "text/plain"})
    with client.differing(differences.NO_ORIGINS, r"^200 (?!.*access-control)"):
        client.post("kv/range", OTHER, {"Host": "any.example"})


def listed_origins(client: Client) -> None:
    for headers in ({}, {"Origin": ALLOWED_ORIGIN}):
        client.post("kv/range", OTHER, headers)
        client.request("OPTIONS", "/v3/kv/put", "", headers)
        client.request("GET", "/version", "", headers, varying={"body"})
        with client.websocket("watch", headers) as call:
            call.send(WATCH)
            call.message()
    for origin in (FOREIGN_ORIGIN, "http://page.example", "null"):
        with client.differing(differences.FOREIGN_ORIGIN, r"^403 (?!.*access-control)"):
            client.post("kv/range", OTHER, {"Origin": origin, "Content-Type": "text/plain"})
    with client.differing(differences.FOREIGN_ORIGIN, r"^403 "), client.websocket("watch", {"Origin": FOREIGN_ORIGIN}):
        pass


def listed_hosts(client: Client) -> None:
    for host in ("store.example", "store.example:1", "127.0.0.1"):
        client.post("kv/range", OTHER, {"Host": host})
    for host in ("other.example", "localhost", "[::1]:2379"):
        # The text of the refusal is the server's own.
        client.post("kv/range", OTHER, {"Host": host}, varying={"body"})
    client.request("GET", "/health", "", {"Host": "other.example"}, varying={"body"})
    with client.differing(differences.HOST_CASE, r"^200 "):
        client.post("kv/range", OTHER, {"Host": "STORE.example"})


def gateway_off(client: Client) -> None:
    client.post("kv/range", OTHER)
    client.request("POST", "/v3beta/kv/range", OTHER)
    client.request("GET", "/version", varying={"body"})
