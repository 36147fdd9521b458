"""Watches and keep-alives, in chunks and over a websocket."""

import signal

from clients.gateway import differences, wire
from clients.gateway.client import Client, b64, encoded

KEY = b64("watched")
CREATE = {"create_request": {"key": KEY, "prev_kv": True}}
CHUNKED = {"Transfer-Encoding": "chunked"}


def watch(client: Client) -> None:
    with client.stream("watch", CREATE) as call:
        call.lines(1)
        for route, body in (
            ("kv/put", {"key": KEY, "value": b64("1")}),
            ("kv/put", {"key": KEY, "value": b64("v" * 100_000)}),
            ("kv/deleterange", {"key": KEY}),
        ):
            client.post(route, body)
            call.line()


def watch_options(client: Client) -> None:
    revision = client.post("kv/put", {"key": KEY}).get("header", {}).get("revision")
    with client.stream("watch", {"createRequest": {"key": KEY, "startRevision": revision, "watchId": 7}}) as call:
        call.lines(2)
    with client.stream("watch", {"create_request": {"key": KEY, "filters": ["NOPUT"]}}) as call:
        call.lines(1)
        client.post("kv/put", {"key": KEY})
        client.post("kv/deleterange", {"key": KEY})
        call.line()
    with client.stream(
        "watch", encoded(CREATE) + b" \n" + encoded(CREATE) + b'{"cancel_request":{"watch_id":1}}'
    ) as call:
        call.lines(3)
    with client.stream("watch", {"create_request": {"key": KEY, "range_end": b64("a")}}) as call:
        call.lines(1)
    client.post("kv/compaction", {"revision": revision})
    with client.stream("watch", {"create_request": {"key": KEY, "start_revision": 1}}) as call:
        call.lines(2)


def keep_alive(client: Client) -> None:
    client.post("lease/grant", {"ID": 7, "TTL": 200})
    for body, answers in (('{"ID":7}', 1), ('{"ID":7}{"ID":99}\n {"ID":"7"}\n', 3)):
        with client.stream("lease/keepalive", body) as call:
            call.lines(answers + 1)
    # Patroni and etcd3gw read it like a unary call.
    client.post("lease/keepalive", {"ID": 7})
    client.post("lease/keepalive", varying={"content-type", "grpc-metadata-content-type"})
    with client.differing(differences.FULL_DUPLEX, r'^200 .*"ID":"7".*"ID":"99"'):
        with client.stream("lease/keepalive", wire.chunk(b'{"ID":7}'), CHUNKED) as call:
            call.lines(1)
            call.connection.send(wire.chunk(b'{"ID":99}'))
            call.line()


def broken_streams(client: Client) -> None:
    for route in ("watch", "lease/keepalive"):
        with client.differing(differences.BROKEN_STREAM, r'^400 .*"code":3'):
            client.post(route, "{broken")
    for body in ("", {"key": KEY}):
        with client.differing(differences.EMPTY_WATCH, r'^400 .*"code":3'):
            client.post("watch", body)
    client.refused("election/observe", "{broken")


def websocket(client: Client) -> None:
    with client.websocket("watch", {"Origin": "http://page.example"}) as call:
        call.send(CREATE)
        call.message()
        client.post("kv/put", {"key": KEY, "value": b64("v" * 100_000)})
        call.message()
        call.send({"progress_request": {}}, wire.BINARY)
        call.message()
        call.send({"cancel_request": {}})
        call.message()
    client.post("lease/grant", {"ID": 8, "TTL": 200})
    with client.websocket("lease/keepalive") as call:
        call.send('{"ID":')
        call.send('8}{"ID":99}')
        call.message()
        call.message()
    with client.websocket("none") as call:
        call.message()
        call.message()
    with client.differing(differences.WEBSOCKET_UNARY, r'^101.*frame 1 \{"header".*"ID":"99","TTL":"-1"'):
        with client.websocket("lease/timetolive") as call:
            call.send({"ID": 99})
            call.message()


def stop(client: Client) -> None:
    """The last scenario of its server."""
    with client.stream("watch", CREATE) as call:
        call.lines(1)
        client.server.process.send_signal(signal.SIGTERM)
        with client.differing(differences.STOP, r'^\{"error":\{.*"code":14.*server stopped.*\nthe body ends$'):
            call.line()
            call.line()
