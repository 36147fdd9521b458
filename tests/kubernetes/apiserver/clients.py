"""Writers, informers and a lister that fail over between API servers, and record what they see."""

import collections
import http.client
import itertools
import random
import threading
import time

from kubernetes.apiserver.api import Refused
from kubernetes.apiserver.api_server import ApiServer
from kubernetes.apiserver.history import ADDED, BOOKMARK, DELETED, MODIFIED, Change, Deliveries, Listing, Writes

NAMESPACE = "default"
MAPS = f"/api/v1/namespaces/{NAMESPACE}/configmaps"
EVENTS = f"/api/v1/namespaces/{NAMESPACE}/events"
MARK = "stories.example.org/write"
PAUSE_SECONDS = 0.1
LONG_WATCH_SECONDS = 1800
# The API server sends a bookmark 2 s before a watch ends.
SHORT_WATCH_SECONDS = (1, 5)
# A ValueError is a response that was cut off.
FAILURES = (OSError, ValueError, http.client.HTTPException, Refused)


def version_of(found: dict) -> int:
    return int(found["metadata"]["resourceVersion"])


def by_name(listed: dict) -> dict[str, dict]:
    return {it["metadata"]["name"]: without_type(it) for it in listed["items"]}


def without_type(found: dict) -> dict:
    """The items of a list lack these two fields."""
    return {key: value for key, value in found.items() if key not in ("kind", "apiVersion")}


def config_map(name: str, mark: str) -> dict:
    return {"metadata": {"name": name, "annotations": {MARK: mark}}, "data": {"text": mark.ljust(500, ".")}}


class Client(threading.Thread):
    """Repeats `step`. `served` counts its results by server, and `failures` the errors from which it has recovered."""

    def __init__(self, name: str, servers: list[ApiServer], seed: int) -> None:
        super().__init__(name=name, daemon=True)
        self.servers, self.random = servers, random.Random(f"{seed} {name}")
        self.is_over = threading.Event()
        self.served: collections.Counter[str] = collections.Counter()
        self.failures: list[str] = []
        self.fatal: Exception | None = None

    def run(self) -> None:
        try:
            while not self.is_over.is_set():
                self.step()
        except Exception as error:
            self.fatal = error

    def step(self) -> None:
        raise NotImplementedError

    def offered(self) -> list[ApiServer]:
        return [it for it in self.servers if it.is_offered]

    def tolerate(self, server: ApiServer, error: Exception, *codes: int) -> None:
        """Any other refusal, such as a conflict or a missing object, fails the test."""
        if isinstance(error, Refused) and error.code < 500 and error.code not in (429, *codes):
            raise error
        if not isinstance(error, ConnectionRefusedError):
            self.failures.append(f"{server.name}: {error if isinstance(error, Refused) else type(error).__name__}")


class Writer(Client):
    """Sends each write once, to any server. After an unknown outcome it never uses that object again."""

    path: str

    def __init__(self, name: str, servers: list[ApiServer], seed: int) -> None:
        super().__init__(name, servers, seed)
        self.writes, self.newest = Writes(name), 0
        self.marks = (f"{name}-{number}" for number in itertools.count())

    def write(self, kind: str, name: str, body: dict | None = None) -> int | None:
        """Returns the object's new version, if it is known to have one."""
        server, began = self.random.choice(self.offered()), time.monotonic()
        mark = body["metadata"]["annotations"][MARK] if body else ""
        method = {ADDED: "POST", MODIFIED: "PUT", DELETED: "DELETE"}[kind]
        try:
            response = server.api.call(method, self.path if kind == ADDED else f"{self.path}/{name}", body)
        except FAILURES as error:
            self.tolerate(server, error)
            if not isinstance(error, ConnectionRefusedError):
                self.writes.uncertain.append(Change(kind, name, mark, None, began))
            return None
        version = None if kind == DELETED else version_of(response)
        self.writes.acknowledged.append(Change(kind, name, mark, version, began))
        self.newest = version or self.newest
        self.served[server.name] += 1
        return version


class MapWriter(Writer):
    """Creates, updates and deletes ConfigMaps, and deletes none while it has only `share` of them."""

    path = MAPS

    def __init__(self, name: str, servers: list[ApiServer], seed: int, share: int) -> None:
        super().__init__(name, servers, seed)
        self.share, self.versions = share, dict[str, int]()

    def fill(self) -> None:
        """These objects precede the informers' lists, so they are not recorded."""
        for mark in itertools.islice(self.marks, self.share):
            self.versions[mark] = version_of(self.random.choice(self.servers).api.post(MAPS, config_map(mark, mark)))

    def step(self) -> None:
        kind = self.random.choice([MODIFIED, DELETED if len(self.versions) > self.share else ADDED])
        mark, names = next(self.marks), list(self.versions)
        # Half of the writes change one of the newest objects, which a stale server would not have yet.
        name = mark if kind == ADDED else self.random.choice(self.random.choice([names, names[-2:]]))
        body = None if kind == DELETED else config_map(name, mark)
        previous = self.versions.pop(name, None)
        if kind == MODIFIED:
            body["metadata"]["resourceVersion"] = str(previous)
        if version := self.write(kind, name, body):
            self.versions[name] = version
        self.is_over.wait(self.random.uniform(0, PAUSE_SECONDS))


class EventWriter(Writer):
    """Creates Events, which the store deletes when their leases expire."""

    path = EVENTS

    def step(self) -> None:
        mark = next(self.marks)
        about = {"involvedObject": {"kind": "Node", "name": "node", "namespace": NAMESPACE}, "type": "Normal"}
        self.write(ADDED, mark, {"metadata": {"name": mark, "annotations": {MARK: mark}}, "reason": "Story", **about})
        self.is_over.wait(self.random.uniform(0, 2 * PAUSE_SECONDS))


class Lister(Client):
    """Reads the first page of a consistent list from any server."""

    def __init__(self, name: str, servers: list[ApiServer], seed: int, writers: list[Writer]) -> None:
        super().__init__(name, servers, seed)
        self.writers, self.lists = writers, list[Listing]()

    def step(self) -> None:
        server, floor = self.random.choice(self.offered()), max(it.newest for it in self.writers)
        try:
            page = server.api.get(self.random.choice([MAPS, EVENTS]), limit=1)
            self.lists.append(Listing(server.name, version_of(page), floor))
            self.served[server.name] += 1
        except FAILURES as error:
            self.tolerate(server, error)
        self.is_over.wait(PAUSE_SECONDS)


class Informer(Client):
    """Lists once, and then resumes each watch from its last version. It filters no event.

    With a `home`, it keeps one watch there for as long as it can. Otherwise it changes servers every few seconds.
    """

    def __init__(self, name: str, servers: list[ApiServer], seed: int, path: str, home: ApiServer | None) -> None:
        super().__init__(name, servers, seed)
        self.path, self.home = path, home
        self.last: ApiServer | None = None
        listed = (home or servers[0]).api.get(path)
        self.cache, self.version = by_name(listed), version_of(listed)
        self.deliveries = Deliveries(name, self.version)
        self.watches = 0
        # The servers that have refused `version` as too old. A restarted server has no earlier events in its cache.
        self.too_old: set[str] = set()

    def step(self) -> None:
        assert len(self.too_old) < len(self.servers), f"{self.name} must list again: {self.failures[-2:]}"
        usable = [it for it in self.offered() if it.name not in self.too_old]
        if usable:
            others = [it for it in usable if it is not self.last]
            self.last = self.home if self.home in others else (others or usable)[0]
            try:
                return self.watch(self.last)
            except FAILURES as error:
                self.tolerate(self.last, error, 410)
                if isinstance(error, Refused) and error.code == 410:
                    self.too_old.add(self.last.name)
        self.is_over.wait(PAUSE_SECONDS)

    def watch(self, server: ApiServer) -> None:
        seconds = LONG_WATCH_SECONDS if server is self.home else self.random.randint(*SHORT_WATCH_SECONDS)
        self.watches += 1
        for kind, found in server.api.watch(self.path, str(self.version), seconds, allowWatchBookmarks="true"):
            name = found["metadata"].get("name", "")
            mark = found["metadata"]["annotations"][MARK] if kind in (ADDED, MODIFIED) else ""
            self.deliveries.received.append(Change(kind, name, mark, version_of(found), time.monotonic()))
            if kind == DELETED:
                self.cache.pop(name, None)
            elif kind != BOOKMARK:
                self.cache[name] = without_type(found)
            self.version = version_of(found)
            self.served[server.name] += 1
            self.too_old.clear()
