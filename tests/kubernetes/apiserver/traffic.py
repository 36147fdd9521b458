"""All clients of a move between stores: their start, the wait for their progress, and the checks at their end."""

import collections
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from framework.waiting import until

from kubernetes.apiserver import history
from kubernetes.apiserver.api_server import ApiServer
from kubernetes.apiserver.clients import (
    EVENTS,
    MAPS,
    NAMESPACE,
    Client,
    EventWriter,
    Informer,
    Lister,
    MapWriter,
    by_name,
    config_map,
    version_of,
)
from kubernetes.apiserver.control_plane import EVENT_TTL
from kubernetes.apiserver.stores import Store

OBJECTS = 5000
MAP_WRITERS = 4
# The results that each client must get from each of its servers after a step.
PROGRESS = 10


class ClientFailed(Exception):
    """Unlike an AssertionError, it ends a wait at once."""


class Traffic:
    """ConfigMaps are watched in the API servers' caches. Events have no cache, so their watches reach the store."""

    def __init__(self, servers: list[ApiServer], seed: int) -> None:
        self.servers = servers
        maps = [MapWriter(f"writer-{it}", servers, seed, OBJECTS // MAP_WRITERS) for it in range(MAP_WRITERS)]
        with ThreadPoolExecutor(MAP_WRITERS) as pool:
            list(pool.map(MapWriter.fill, maps))
        self.writers = [*maps, EventWriter("event-writer", servers, seed)]
        self.informers = [
            Informer(f"the informer of {resource(path)} at {home.name if home else 'both'}", servers, seed, path, home)
            for path in (MAPS, EVENTS)
            for home in (*servers, None)
        ]
        self.lister = Lister("lister", servers, seed, self.writers)
        self.clients: list[Client] = [*self.informers, *self.writers, self.lister]
        self.reported = collections.Counter[str]()
        for client in self.clients:
            client.start()

    def close(self) -> None:
        for client in self.clients:
            client.is_over.set()

    def until(self, holds: Callable[[], object], what: str) -> None:
        def holds_without_failure() -> object:
            for client in self.clients:
                if client.fatal:
                    raise ClientFailed(f"{client.name} has failed: {client.fatal}") from client.fatal
            return holds()

        until(holds_without_failure, what)

    def wait_for_progress(self) -> None:
        """Afterwards no informer's version is older than a server's cache, so either server may restart."""
        before = {client: client.served.copy() for client in self.clients}
        newest = max(it.newest for it in self.writers)

        def has_progressed() -> bool:
            for client, served in before.items():
                home = getattr(client, "home", None)
                for server in [home] if home else self.servers:
                    results = client.served[server.name] - served[server.name]
                    assert results >= PROGRESS, f"{client.name} has {results} results from {server.name}"
            return all(it.version > newest for it in self.informers)

        self.until(has_progressed, "every client is served")

    def wait_for_expiry(self) -> None:
        """Waits until the Events that exist now have expired."""
        informers = [it for it in self.informers if it.path == EVENTS]
        names = set(informers[0].cache.copy())
        assert names, "there are no Events"
        self.until(lambda: not any(names & set(it.cache.copy()) for it in informers), "the Events have expired")

    def new_failures(self) -> dict[str, int]:
        """The errors from which clients have recovered since the last call."""
        failures = collections.Counter(f"{type(it).__name__} at {what}" for it in self.clients for what in it.failures)
        new, self.reported = failures - self.reported, failures
        return dict(new)

    def finish(self, store: Store) -> None:
        """Ends the writes, and waits until every Event has expired and every informer has received the last change."""
        for client in (*self.writers, self.lister):
            client.is_over.set()
        self.until(lambda: not any(it.is_alive() for it in (*self.writers, self.lister)), "the writers have ended")
        # The response to a delete has no version to wait for, so the last write is a create.
        last = self.writers[0].write(history.ADDED, "last", config_map("last", "last"))
        assert last, f"the last write has failed: {self.writers[0].failures[-1:]}"
        self.until(lambda: not stored(store, EVENTS), "all Events have expired")

        def are_current() -> bool:
            for it in self.informers:
                assert it.version >= last if it.path == MAPS else not it.cache, f"{it.name} is at {it.version}"
            return True

        self.until(are_current, "the informers have received the last changes")

    def check(self, store: Store) -> str:
        history.check_lists(self.lister.lists)
        for path, ttl in ((MAPS, None), (EVENTS, EVENT_TTL)):
            informers = [it for it in self.informers if it.path == path]
            writes = [it.writes for it in self.writers if it.path == path]
            history.check_resource(writes, [it.deliveries for it in informers], ttl)
            for server in self.servers:
                listed = by_name(server.api.get(path))
                versions = {name: version_of(it) for name, it in listed.items()}
                assert_equal(versions, stored(store, path), f"the list of {server.name} and the store")
                for informer in informers:
                    assert_equal(informer.cache, listed, f"{informer.name} and the list of {server.name}")
        acknowledged = sum(len(it.writes.acknowledged) for it in self.writers)
        uncertain = sum(len(it.writes.uncertain) for it in self.writers)
        return (
            f"{len(self.informers[0].cache):,} objects, {acknowledged:,} acknowledged and {uncertain} uncertain "
            f"writes, {len(self.lister.lists):,} lists; {len(self.informers)} informers listed once, and got each "
            f"write once in {sum(it.watches for it in self.informers)} watches"
        )


def resource(path: str) -> str:
    return path.rpartition("/")[2]


def stored(store: Store, path: str) -> dict[str, int]:
    return store.versions(f"/registry/{resource(path)}/{NAMESPACE}/")


def assert_equal(one: dict, other: dict, what: str) -> None:
    for name in one.keys() | other.keys():
        assert one.get(name) == other.get(name), f"{what} differ at {name}: {one.get(name)} and {other.get(name)}"
