"""Starts and stops the stores and the API servers that run as processes of this machine."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from framework import tools

from kubernetes.apiserver import workloads
from kubernetes.apiserver.api_server import ApiServer
from kubernetes.apiserver.controlled import Controlled
from kubernetes.apiserver.host import Host
from kubernetes.apiserver.members import Members
from kubernetes.apiserver.stores import Store


def kubernetes_programs() -> Path:
    """The directory with kube-apiserver and kube-controller-manager."""
    return Path(os.environ.get("METASTORE_KUBERNETES_DIR") or tools.built("kubernetes"))


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """A directory whose path, unlike that of `tmp_path`, is short enough for Unix sockets."""
    with tempfile.TemporaryDirectory(prefix="metastore-apiserver.") as directory:
        yield Path(directory)


@contextlib.contextmanager
def running[Processes: Members | ApiServer | Host](processes: Processes) -> Iterator[Processes]:
    try:
        yield processes
    except Exception:
        print(processes.logs(), flush=True)
        raise
    finally:
        processes.close()


@contextlib.contextmanager
def cluster_on(store: Store, directory: Path, flags: dict[str, str] | None = None) -> Iterator[workloads.Cluster]:
    """A new API server with these flags, and its controller manager. Both must still run at the end."""
    with running(Controlled(directory / "server", kubernetes_programs(), store, flags)) as server:
        store.wait_for_voters()
        server.start_on(store)
        server.start_controllers()
        at = workloads.Cluster(None, server, 0)
        workloads.boot(at)
        yield at
        assert all(it.poll() is None for it in server.running.values()), "a program of Kubernetes has ended"
