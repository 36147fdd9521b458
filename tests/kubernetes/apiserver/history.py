"""What the clients of API servers have recorded, and the rules that it must satisfy."""

import collections
import itertools
from dataclasses import dataclass, field

ADDED, MODIFIED, DELETED, BOOKMARK = "ADDED", "MODIFIED", "DELETED", "BOOKMARK"


@dataclass(frozen=True)
class Change:
    """A write, or an event of a watch. Names are never reused, so the first three fields identify it.

    `mark` is an annotation that is unique to the write; a delete has none. The response to a delete has no `version`.
    `time` is the start of a write, or the arrival of an event.
    """

    kind: str
    name: str
    mark: str
    version: int | None = field(compare=False)
    time: float = field(compare=False)


@dataclass
class Writes:
    """Those of one sequential writer. A write is `uncertain` if its outcome is unknown."""

    name: str
    acknowledged: list[Change] = field(default_factory=list)
    uncertain: list[Change] = field(default_factory=list)


@dataclass
class Deliveries:
    """The version of an informer's only list, and the events and bookmarks that followed it."""

    name: str
    listed: int
    received: list[Change] = field(default_factory=list)

    def events(self) -> list[Change]:
        return [it for it in self.received if it.kind != BOOKMARK]


@dataclass(frozen=True)
class Listing:
    """`floor` is the highest version that was acknowledged to any writer before the list began."""

    server: str
    version: int
    floor: int


def check_lists(lists: list[Listing]) -> None:
    for earlier, later in itertools.pairwise(lists):
        assert later.version >= earlier.version, f"the version of lists fell from {earlier} to {later}"
    for it in lists:
        assert it.version >= it.floor, f"a list is older than an acknowledged write: {it}"


def check_resource(writers: list[Writes], informers: list[Deliveries], ttl: float | None = None) -> None:
    """The informers have listed before the first write. With `ttl`, the objects expire after that many seconds."""
    for writer in writers:
        for earlier, later in itertools.pairwise(it for it in writer.acknowledged if it.version is not None):
            assert later.version > earlier.version, f"{writer.name} got {later} after {earlier}"
    for informer in informers:
        check_exactly_once(writers, informer)
        check_versions_rise(informer)
        check_causes(writers, informer, ttl)
    for one, other in itertools.pairwise(informers):
        for own, theirs in itertools.zip_longest(*([(it, it.version) for it in of.events()] for of in (one, other))):
            assert own == theirs, f"{one.name} got {own} where {other.name} got {theirs}"


def check_exactly_once(writers: list[Writes], informer: Deliveries) -> None:
    events = informer.events()
    for event, count in collections.Counter(events).items():
        assert count == 1, f"{informer.name} got {event} {count} times"
    places = {event: place for place, event in enumerate(events)}
    for writer in writers:
        for write in writer.acknowledged:
            assert write in places, f"{informer.name} never got {write} of {writer.name}"
            event = events[places[write]]
            assert write.version in (None, event.version), f"{informer.name} got {write} as {event}"
        for earlier, later in itertools.pairwise(writer.acknowledged):
            assert places[earlier] < places[later], f"{informer.name} got {later} before {earlier}"


def check_versions_rise(informer: Deliveries) -> None:
    version = informer.listed
    for it in informer.received:
        rises = it.version >= version if it.kind == BOOKMARK else it.version > version
        assert rises, f"{informer.name} got {it} after version {version}"
        version = it.version


def check_causes(writers: list[Writes], informer: Deliveries, ttl: float | None) -> None:
    """Each event comes from a write, or from an expiry that was due."""
    began = {it: it.time for writer in writers for it in writer.acknowledged + writer.uncertain}
    created = {it.name: time for it, time in began.items() if it.kind == ADDED}
    for event in informer.events():
        if event not in began:
            assert ttl and event.kind == DELETED, f"{informer.name} got {event}, which no writer has caused"
            age = event.time - created[event.name]
            assert age >= ttl, f"{informer.name} saw {event.name} expire after {age:.1f} of {ttl} s"
