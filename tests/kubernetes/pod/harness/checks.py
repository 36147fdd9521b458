"""What must stay as it is during a block."""

import contextlib
import time
from collections.abc import Callable, Iterator

from framework.commands import Failed

from kubernetes.pod.harness.pods import clock
from kubernetes.pod.harness.release import Release


@contextlib.contextmanager
def same_members(at: Release) -> Iterator[None]:
    before = at.members()
    yield
    assert at.members() == before, f"the members {before} became {at.members()}"


@contextlib.contextmanager
def no_restart(at: Release, *ordinals: int) -> Iterator[None]:
    def runs() -> list[list[str]]:
        return [list(it.runs) for ordinal in ordinals for it in at.pod(ordinal).containers.values()]

    before = runs()
    yield
    assert runs() == before, f"a container of the pods {ordinals} was restarted"
    assert not any(at.pod(it).deleted for it in ordinals), f"one of the pods {ordinals} was deleted"


@contextlib.contextmanager
def quorum_is_spared(at: Release, waiting: int | None = None) -> Iterator[None]:
    """A ready pod is deleted only while a majority of other pods is ready.

    Kubernetes may delete the pod `waiting` earlier. Its core then ends only while a majority of the others runs.
    """
    begun = time.time()
    yield
    history = at.history()
    for pod in history:
        if pod.deleted and pod.deleted > begun and pod.was_ready(pod.deleted - 0.001):
            if waiting is not None and pod.name == at.pod_name(waiting):
                moment = (pod["core"].last.ended or time.time()) + 1
                others = [it.name for it in history if it.name != pod.name and it.ran(moment)]
            else:
                moment = pod.deleted
                others = [it.name for it in history if it is not pod and it.was_ready(moment)]
            assert len(others) > at.replicas // 2, f"{pod.name} was stopped at {clock(moment)} beside {others}"


def fails(command: Callable[[], object]) -> str:
    """The output of a command that must fail."""
    try:
        command()
    except Failed as failed:
        return str(failed)
    raise AssertionError("the command has succeeded")
