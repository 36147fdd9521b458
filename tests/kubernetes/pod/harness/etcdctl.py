"""etcdctl, from the node to one address."""

import os
from collections.abc import Mapping

from framework.commands import Failed, command

from kubernetes.pod.node.network import with_port

CLIENT_PORT = 2379
# A busy machine exceeds etcdctl's own 2 and 5 seconds.
TIMEOUTS = {"ETCDCTL_DIAL_TIMEOUT": "15s", "ETCDCTL_COMMAND_TIMEOUT": "15s"}


def etcdctl(address: str, *words: str, variables: Mapping[str, str] | None = None) -> str:
    own = {"PATH": os.environ["PATH"], "ETCDCTL_ENDPOINTS": f"http://{with_port(address, CLIENT_PORT)}"}
    try:
        return command("etcdctl", *words, variables={**own, **TIMEOUTS, **(variables or {})})
    except Failed as error:
        raise Failed(f"etcdctl {words[0]} at {address}: {str(error).splitlines()[-1]}") from None
