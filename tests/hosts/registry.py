"""The list of scenarios. A module registers its own with `@scenario()`."""

from collections.abc import Callable
from dataclasses import dataclass

from hosts.stage import Stage

Play = Callable[[Stage], None]


@dataclass(frozen=True)
class Scenario:
    play: Play
    # `always`, with `all`, or only if it is `named`.
    when: str


SCENARIOS: dict[str, Scenario] = {}


def scenario(when: str = "all") -> Callable[[Play], Play]:
    def register(play: Play) -> Play:
        assert play.__name__ not in SCENARIOS, f"two scenarios have the name {play.__name__}"
        SCENARIOS[play.__name__] = Scenario(play, when)
        return play

    return register
