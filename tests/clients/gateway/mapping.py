"""How a request is read: routing, headers, and protobuf's JSON mapping."""

from clients.gateway import differences, wire
from clients.gateway.client import Client, b64

KEY = b64("mapping")
GET = f'{{"key":"{KEY}"}}'


def paths(client: Client) -> None:
    client.post("kv/put", {"key": KEY, "value": KEY})
    for path in ("/v3/kv/range?limit=x&key=YQ==", "/v3beta/kv/range", "/v3alpha/kv/range", "/V3/kv/range"):
        client.request("POST", path, GET)
    for route in ("", "kv", "kv/range/", "kv/Range", "kv/rangestream", "kv/range/more", "none"):
        client.post(route, GET)
    for path in ("/v3", "/v3//kv/range", "//v3/kv/range", "/v3/kv/../kv/range?a=b"):
        client.request("POST", path, GET)
    for method in ("GET", "PUT", "HEAD", "DELETE"):
        client.request(method, "/v3/kv/range")
    client.request("GET", "/v3/none")
    for path in ("/", "/v2/keys", "/members", "/config/local/log", "/debug/pprof/"):
        client.request("GET", path)
    client.request("GET", "/debug/vars", varying={"body"})


def headers(client: Client) -> None:
    for given in (
        {"Content-Type": "text/plain"},
        {"Content-Type": "application/json; charset=utf-16"},
        {"Content-Type": "application/x-www-form-urlencoded"},
        {"Accept": "application/xml", "Accept-Encoding": "gzip"},
        {"Connection": "Upgrade, HTTP2-Settings", "Upgrade": "h2c", "HTTP2-Settings": ""},
        {"Grpc-Metadata-Hasleader": "true"},
        {"Grpc-Timeout": "20S"},
        {"Grpc-Timeout": "x"},
        {"Authorization": "no token"},
    ):
        client.post("kv/range", GET, given)
    with client.begin("POST", "/v3/kv/range", GET, version="1.0") as call:
        call.whole()
    pieces = b"".join(wire.chunk(piece.encode()) for piece in (GET[:4], GET[4:], ""))
    client.post("kv/range", pieces, {"Transfer-Encoding": "chunked"})
    with client.stream("kv/range", "", {"Expect": "100-continue", "Content-Length": str(len(GET))}) as call:
        call.head()
        call.connection.send(GET.encode())
        call.whole()


def bodies(client: Client) -> None:
    for body in ("", " \n", "{}", f" \n{GET}", GET + GET, GET + " no JSON"):
        client.post("kv/range", body)
    for body in ("null", "[]", "1", '"a"', "{", GET[:-1], GET[:-1] + ",}", "{key:1}", "\ufeff" + GET, b'{"\xff":1}'):
        client.refused("kv/range", body)


def names(client: Client) -> None:
    for name in ("range_end", "rangeEnd", "RangeEnd", "RANGE_END", "range-end"):
        client.post("kv/range", {"key": b64("map"), name: b64("maq")})
    client.post("kv/range", {"key": KEY, "unknown": {"deep": [1, None, {"a": "b"}]}})
    client.post("kv/range", f'{{"\\u006bey":"{KEY}"}}')
    client.post("lease/timetolive", {"id": 8})
    client.post("kv/txn", {"success": [{"requestRange": {"key": KEY, "keysOnly": True}}]})
    client.refused("kv/range", f'{{"key":"{KEY}","key":"{KEY}"}}')
    client.refused("kv/range", {"key": KEY, "range_end": KEY, "rangeEnd": KEY})
    client.refused("kv/txn", {"compare": [{"key": KEY, "version": 1, "lease": 1}]})
    client.refused("kv/txn", {"success": [{"request_range": {"key": KEY}, "request_txn": {}}]})


def nulls_and_lists(client: Client) -> None:
    client.post("kv/range", {"key": KEY} | dict.fromkeys(("range_end", "limit", "keys_only", "sort_order")))
    client.post("kv/txn", {"compare": None, "success": [{"request_put": None, "request_range": {"key": KEY}}]})
    client.post("kv/txn", {"compare": [{"key": KEY, "version": 1, "lease": None}], "success": []})
    for wrong in ([None], {}, "", [[]], [1]):
        client.refused("kv/txn", {"success": wrong})


def integers(client: Client) -> None:
    # The response repeats the id.
    numbers = ("9007199254740993", "-5", "1.0", "1e2", "1E+2", "100e-2", "-0", str(2**63 - 1), str(-(2**63)))
    for number in numbers:
        client.post("lease/timetolive", f'{{"ID":{number}}}')
        client.post("lease/timetolive", f'{{"ID":"{number}"}}')
    with client.differing(differences.INEXACT_INTEGER, r'^400 .*"code":3'):
        client.post("lease/timetolive", '{"ID":9007199254740993.0}')
    for wrong in ("1.5", '"1.5"', '""', '" 1"', '"1 "', '"+1"', '"01"', "01", '"0x1"', "true", "[1]", "1e19"):
        client.refused("lease/timetolive", f'{{"ID":{wrong}}}')
    for wrong in (2**63, str(2**63), -(2**63) - 1):
        client.refused("lease/timetolive", {"ID": wrong})
    for wrong in (-1, "-1", 2**64):
        client.refused("cluster/member/remove", {"ID": wrong})


def byte_strings(client: Client) -> None:
    client.post("kv/put", {"key": "+/+/+w=="})
    client.post("kv/put", {"key": "fg=="})
    for key in ("+/+/+w==", "+/+/+w", "-_-_-w==", "-_-_-w", "+\\/+\\/+w==", "fg==", "fh==", "fh"):
        client.post("kv/range", f'{{"key":"{key}"}}')
    for wrong in ("+/-_", "YQ=", "YQ===", "a", "Y Q==", "é", [97], 97):
        client.refused("kv/range", {"key": wrong})


def booleans_and_enums(client: Client) -> None:
    for value in (True, False):
        client.post("kv/range", {"key": KEY, "count_only": value})
    for wrong in ("true", 1):
        client.refused("kv/range", {"key": KEY, "count_only": wrong})
    for result in ("EQUAL", "NOT_EQUAL", 0, 3):
        client.post("kv/txn", {"compare": [{"key": KEY, "result": result, "version": 1}]})
    client.post("kv/range", {"key": KEY, "sort_order": 77})
    for wrong in (True, 1.5, 2**31):
        client.refused("kv/range", {"key": KEY, "sort_order": wrong})
    for unknown in ("not_equal", "3"):
        with client.differing(differences.UNKNOWN_ENUM, r'^400 .*"code":3'):
            client.post("kv/txn", {"compare": [{"key": KEY, "result": unknown, "version": 1}]})


def sizes(client: Client) -> None:
    key = b64("large")
    client.post("kv/put", {"key": key, "value": b64("v" * 1_500_000)})
    client.post("kv/deleterange", {"key": key, "prev_kv": True})
    client.post("kv/put", {"key": key, "value": b64("v" * 1_600_000)})
    # The text has the size, which core need not read to its end.
    client.post("kv/put", {"key": key, "value": b64("v" * 3_000_000)}, varying={"message"})
    with client.differing(differences.BODY_LIMIT, r'^429 .*"code":8'):
        client.post("kv/range", {"key": KEY, "unknown": "v" * 4_000_000})


def long_range(client: Client) -> None:
    """Core writes such a response in pieces."""
    for number in range(4):
        client.post("kv/put", {"key": b64(f"long/{number}"), "value": b64(str(number) * 50_000)})
    request = {"key": b64("long/"), "range_end": b64("long0"), "limit": 3}
    with client.differing(differences.HEADER_LAST, r'^200 [^{]*\{"kvs":.*"header":'):
        client.post("kv/range", request)
    client.post("kv/range", request, varying={"order"})


def errors(client: Client) -> None:
    with client.differing(differences.ERROR_FIELDS, r'^404 .*"error":"etcdserver: requested lease not found"'):
        client.post("lease/revoke", {"ID": 99})
