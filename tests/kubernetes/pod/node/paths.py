"""Where the node's files are."""

from pathlib import Path

from framework import machine

ROOT = machine.ROOT
CACHE = machine.CACHE / "pod"

# These exist only inside the node, whose /var/lib and /var/log are directories of its state in the cache.
HOME = Path("/var/lib/node")
KEYS = HOME / "keys"
KUBECONFIG = HOME / "admin.kubeconfig"
READY = HOME / "ready"
VOLUMES = HOME / "volumes"
LOGS = Path("/var/log")
