"""Events that fill a quota."""

PREFIX = "/registry/events/"
QUOTA_BYTES = 256 * 1024
SETTINGS = {"PREFIX_QUOTAS": f"{PREFIX}={QUOTA_BYTES}B"}
NO_SPACE = "etcdserver: mvcc: database space exceeded"
MESSAGE_BYTES = 900
NAMESPACE = "flood"
POD = {"containers": [{"name": "main", "image": "registry.example.org/main"}]}


def event(name: str, message_bytes: int) -> dict:
    about = {"involvedObject": {"kind": "Pod", "name": "noisy", "namespace": NAMESPACE}, "type": "Warning"}
    return {"metadata": {"name": name}, "reason": "Story", "message": "x" * message_bytes, **about}
