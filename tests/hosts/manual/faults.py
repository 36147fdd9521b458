"""What a host may lack when a block is pasted."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Fault:
    """Two scripts, which cause the fault and end it."""

    begin: str
    end: str


def without(path: str, then: str = "true") -> Fault:
    hidden = f"/root/hidden{path.replace('/', '-')}"
    return Fault(f"mv {path} {hidden}; {then}", f"mv {hidden} {path}; {then}")


def without_unit(name: str) -> Fault:
    return without(f"/usr/lib/systemd/system/{name}.service", then="systemctl daemon-reload")


def without_user(name: str) -> Fault:
    return Fault(f"sed -i 's/^{name}:/hidden:/' /etc/passwd", f"sed -i 's/^hidden:/{name}:/' /etc/passwd")


def with_line(file: str, line: str) -> Fault:
    return Fault(f"echo '{line}' >>{file}", f"sed -i '$d' {file}")


def without_image(name: str) -> Fault:
    return Fault(f"docker tag {name} hidden; docker rmi {name}", f"docker tag hidden {name}; docker rmi hidden")


DROP_IN_FILE = "/etc/systemd/system/etcd.service.d/metastore.conf"

CHECKSUMS = Fault("mv /root/*.sha256 /tmp", "mv /tmp/*.sha256 /root")
# The script with which a purge of Debian's package deletes etcd's data.
PURGE_SCRIPT = without("/var/lib/dpkg/info/etcd-server.postrm")
CORE = without("/usr/bin/metastore-core")
ETCDCTL = without("/usr/bin/etcdctl")
ETCD_PROGRAM = without("/usr/bin/etcd")
# Debian 12 restores with etcdctl, and Debian 13 could use either.
RESTORE_TOOLS = Fault(
    "mkdir /root/tools; mv /usr/bin/etcd?tl /root/tools", "mv /root/tools/* /usr/bin; rmdir /root/tools"
)
# The unit uses another directory than the one with the data, and that directory is missing.
ETCD_DATA = with_line("/etc/default/etcd", "ETCD_DATA_DIR=/var/lib/etcd/other")
OWN_DATA = with_line("/etc/default/metastore", "METASTORE_DATA_DIR=/var/lib/other")
OTHER_NAME = with_line("/etc/default/etcd", "ETCD_NAME=stranger")
INVALID_ETCD = with_line("/etc/default/etcd", "ETCD_QUOTA_BACKEND_BYTES=lots")

OWN_UNITS = (
    CORE,
    without("/usr/bin/metastore-sidecar"),
    without_unit("metastore-core"),
    without_unit("metastore-sidecar"),
    without_user("metastore"),
)
ETCD_UNIT = (CORE, without_unit("etcd"), without_user("etcd"))
