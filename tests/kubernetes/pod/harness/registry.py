"""The list of scenarios."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Literal

from kubernetes.pod.harness.release import Release

Play = Callable[[Release], None]
# `make test-pod` runs the first kind, and `make test-replicas` the first two. Long ones run only if they are named.
When = Literal["always", "all", "named"]


class Skipped(Exception):
    """This machine lacks what the scenario needs."""


@dataclass(frozen=True)
class Scenario:
    name: str
    play: Play
    when: When
    family: str
    is_alone: bool
    release: str = "store"
    is_rendered: bool = False
    is_strict: bool = False


SCENARIOS: dict[str, Scenario] = {}


def scenario(
    when: When = "all",
    family: str = "ipv4",
    alone: bool = False,
    rendered: bool = False,
    renamed: bool = False,
    strict: bool = False,
) -> Callable[[Play], Play]:
    """Registers a function under its name.

    `alone`: it disturbs the whole node, so no other scenario runs beside it.
    `rendered`: NAME@rendered repeats it with `helm template | kubectl apply --server-side`.
    `renamed`: NAME@metastore repeats it with a release that has the chart's name, which shortens all names.
    `strict`: NAME@strict repeats it with `rollout.order=strict`.
    """

    def add(play: Play) -> Play:
        plain = Scenario(play.__name__, play, when, family, alone)
        variants = [plain]
        if rendered:
            variants.append(replace(plain, name=f"{plain.name}@rendered", when="all", is_rendered=True))
        if renamed:
            variants.append(replace(plain, name=f"{plain.name}@metastore", when="all", release="metastore"))
        if strict:
            variants.append(replace(plain, name=f"{plain.name}@strict", when="all", is_strict=True))
        SCENARIOS.update({it.name: it for it in variants})
        return play

    return add
