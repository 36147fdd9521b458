"""A response as text that is the same for both servers. The order and the types of its fields stay."""

import json
import re
from collections.abc import Collection
from typing import Any

HEADERS = (
    "content-type",
    "content-encoding",
    "grpc-metadata-content-type",
    "www-authenticate",
    "location",
    "sec-websocket-protocol",
    "access-control-allow-origin",
    "access-control-allow-methods",
    "access-control-allow-headers",
)

# Any two servers differ in these.
VARYING = {"cluster_id", "member_id", "raft_term", "memberID", "token"}

# What core adds to an error for clients of etcd 3.5 and older: `differences.ERROR_FIELDS`.
OLD_ERROR_FIELDS = ("error", "grpc_code", "http_code", "http_status")

URL_PORT = re.compile(r"(?<=://127\.0\.0\.1:)\d+")


def head(status: int, headers: dict[str, str], varying: Collection[str]) -> str:
    ignored = set(varying)
    if status >= 400:
        # etcd's errors have this header only over TLS.
        ignored.add("grpc-metadata-content-type")
    if status == 101:
        # CORS does not apply to websockets, so no client reads these.
        ignored.update(name for name in HEADERS if name.startswith("access-control-"))
    shown = (f"{name}: {headers[name]}" for name in HEADERS if name in headers and name not in ignored)
    return " | ".join((str(status), *shown))


def body(data: bytes, varying: Collection[str], keep_old_fields: bool) -> str:
    """`varying` names fields of which only the type counts; or "order" of the fields, or the whole "body".

    Blanks after commas come and go with etcd's build. A blank after a colon, or a newline at the end, counts.
    """
    text = data.decode(errors="replace")
    if "body" in varying:
        return "<any>"
    try:
        value = json.loads(text)
    except ValueError:
        return repr(text)
    shown = json.dumps(
        _masked(value, {*VARYING, *varying}, keep_old_fields), separators=(",", ":"), sort_keys="order" in varying
    )
    blank = " with a blank after a colon" if re.search(r'(?<!\\)": ', text) else ""
    return URL_PORT.sub("PORT", shown) + blank + "\\n" * (len(text) - len(text.rstrip("\n")))


def _masked(value: Any, varying: set[str], keep_old_fields: bool) -> Any:
    if isinstance(value, list):
        return [_masked(item, varying, keep_old_fields) for item in value]
    if not isinstance(value, dict):
        return value
    dropped = OLD_ERROR_FIELDS if "code" in value and not keep_old_fields else ()
    return {
        name: f"<{type(item).__name__}>" if name in varying else _masked(item, varying, keep_old_fields)
        for name, item in value.items()
        if name not in dropped
    }
