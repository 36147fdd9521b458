"""Kubernetes' API over HTTPS with a client certificate: JSON in, JSON out."""

import http.client
import json
import ssl
import threading
import time
from collections.abc import Iterator
from urllib.parse import urlencode

from kubernetes.apiserver.certificates import Certificates

JSON = "application/json"
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"
# The server closes a connection that is idle for 90 s.
IDLE_SECONDS = 60


class Refused(RuntimeError):
    """The server's Status."""

    def __init__(self, status: dict):
        super().__init__(f"{status.get('code')} {status.get('reason')}: {status.get('message')}")
        self.code, self.reason, self.message = status.get("code"), status.get("reason"), status.get("message", "")


class Api:
    """Each thread has a connection, which is replaced after it broke. The caller decides whether to retry."""

    def __init__(self, port: int, certificates: Certificates, user: str, host: str = "127.0.0.1"):
        self.host, self.port = host, port
        self.tls = ssl.create_default_context(cafile=str(certificates / "ca.crt"))
        self.tls.load_cert_chain(certificates / f"{user}.crt", certificates / f"{user}.key")
        self.mine = threading.local()

    def connect(self, timeout: float) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(self.host, self.port, context=self.tls, timeout=timeout)

    def call(self, method: str, path: str, body: dict | None = None, kind: str = JSON, timeout: float = 30) -> dict:
        if time.monotonic() > getattr(self.mine, "used", 0) + IDLE_SECONDS:
            self.mine.connection = None
        self.mine.used = time.monotonic()
        connection = getattr(self.mine, "connection", None) or self.connect(timeout)
        self.mine.connection = None
        connection.request(method, path, json.dumps(body) if body is not None else None, {"Content-Type": kind, "Accept": JSON})
        response = connection.getresponse()
        text = response.read()
        self.mine.connection = connection
        answer = json.loads(text) if text[:1] == b"{" else {"code": response.status, "message": text.decode(errors="replace")}
        if response.status >= 400:
            raise Refused(answer)
        return answer

    def get(self, path: str, **query) -> dict:
        return self.call("GET", f"{path}?{urlencode(query)}" if query else path)

    def post(self, path: str, body: dict) -> dict:
        return self.call("POST", path, body)

    def put(self, path: str, body: dict) -> dict:
        return self.call("PUT", path, body)

    def patch(self, path: str, body: dict, kind: str = MERGE) -> dict:
        return self.call("PATCH", path, body, kind)

    def delete(self, path: str, **options) -> dict:
        return self.call("DELETE", path, options or None)

    def pages(self, path: str, limit: int) -> Iterator[dict]:
        """A list, read in parts of at most `limit` items."""
        query = {"limit": limit}
        while True:
            page = self.get(path, **query)
            yield page
            token = page["metadata"].get("continue")
            if not token:
                return
            query = {"limit": limit, "continue": token}

    def watch(self, path: str, revision: str, seconds: int, **query) -> Iterator[tuple[str, dict]]:
        """The events after this revision, until the server ends the watch or the time is over."""
        query = {"watch": "true", "resourceVersion": revision, "timeoutSeconds": seconds, **query}
        connection = self.connect(seconds + 10)
        try:
            connection.request("GET", f"{path}?{urlencode(query)}", headers={"Accept": JSON})
            response = connection.getresponse()
            if response.status >= 400:
                raise Refused(json.loads(response.read()))
            for line in response:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise Refused(event["object"])
                yield event["type"], event["object"]
        finally:
            connection.close()


class Mirror(threading.Thread):
    """The objects at a path, kept current by a watch."""

    def __init__(self, api: Api, path: str):
        super().__init__(daemon=True, name=path)
        self.api, self.path, self.is_done = api, path, False
        self.by_uid: dict[str, dict] = {}
        self.start()

    def items(self) -> list[dict]:
        return list(self.by_uid.values())

    def run(self) -> None:
        while not self.is_done:
            try:
                listed = self.api.get(self.path)
                self.by_uid = {it["metadata"]["uid"]: it for it in listed["items"]}
                for kind, it in self.api.watch(self.path, listed["metadata"]["resourceVersion"], 600):
                    if kind == "DELETED":
                        del self.by_uid[it["metadata"]["uid"]]
                    else:
                        self.by_uid[it["metadata"]["uid"]] = it
            except (OSError, ValueError, http.client.HTTPException, Refused):
                time.sleep(0.2)


def names(page: dict) -> list[str]:
    return [it["metadata"]["name"] for it in page["items"]]
