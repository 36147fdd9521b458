"""The API as controllers use it: they repeat a call without an outcome, and find out whether it was done."""

import http.client
import time

from kubernetes.apiserver.api import JSON, Api, Refused

LIMIT_SECONDS = 60
PAUSE_SECONDS = 0.1


class PatientApi(Api):
    def call(self, method: str, path: str, body: dict | None = None, kind: str = JSON, timeout: float = 30) -> dict:
        deadline = time.monotonic() + LIMIT_SECONDS
        is_repeated = False
        while True:
            try:
                return super().call(method, path, body, kind, timeout)
            except Refused as refused:
                if is_repeated and (done := self.done(method, path, body, refused)) is not None:
                    return done
                if refused.code < 500 or time.monotonic() > deadline:
                    raise
            except (OSError, http.client.HTTPException):
                if time.monotonic() > deadline:
                    raise
            is_repeated = True
            time.sleep(PAUSE_SECONDS)

    def done(self, method: str, path: str, body: dict | None, refused: Refused) -> dict | None:
        """What an earlier attempt has made, if this refusal comes from it."""
        if method == "DELETE" and refused.code == 404:
            return {}
        if refused.reason not in ("AlreadyExists", "Conflict") or not body:
            return None
        found = self.get(f"{path}/{body['metadata']['name']}" if method == "POST" else path)
        wanted = {key: value for key, value in body.items() if key != "metadata"}
        return found if wanted.items() <= found.items() else None
