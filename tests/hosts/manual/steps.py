"""The blocks of the pages, each with the faults on which it must stop before it changes anything."""

from dataclasses import dataclass

from framework.pages import Page

from hosts.manual.faults import CHECKSUMS, CORE, ETCDCTL, OWN_UNITS, Fault, without, without_image, without_user

INSTALL = "deploy/install.md"
HOSTS = "deploy/hosts.md"
REPLACE = "deploy/replace.md"
MIGRATE = "deploy/migrate.md"
OWN = "deploy/own-units.md"
NO_OUTAGE = "deploy/no-outage.md"
COMPOSE = "deploy/compose.md"
BACK = "deploy/go-back.md"
DEBIAN = "deploy/debian.md"
BACKUP = "operations/backup.md"

# The pages' placeholder.
IMAGE = "metastore-core:0.4.0-etcd"


@dataclass(frozen=True)
class Step:
    page: str
    heading: str
    number: int = 0
    stops_on: tuple[Fault, ...] = ()
    language: str = "sh"

    def text(self) -> str:
        return Page(self.page).blocks(self.heading, self.language)[self.number]


INSTALL_DEB = Step(INSTALL, "Install the .deb", 0, (CHECKSUMS,))
INSTALL_ARCHIVE = Step(INSTALL, "Install the archive", 0, (CHECKSUMS, without("/usr/bin/systemd-sysusers")))

START_ONE = Step(HOSTS, "Start one member", 0, (*OWN_UNITS, ETCDCTL))
CLUSTER_SETTINGS = Step(HOSTS, "Bootstrap a cluster", language="ini")
BOOTSTRAP = Step(HOSTS, "Bootstrap a cluster", 0, OWN_UNITS)
RUN_COMMANDS = Step(HOSTS, "Run under systemd")
VALIDATE = Step(HOSTS, "Change settings")
BACK_UP_TO_DIRECTORY = Step(HOSTS, "Back up to a directory", 0, (without_user("metastore"),))

START_SIDECAR = Step(BACKUP, "On hosts")
BACK_UP_NOW = Step(BACKUP, "Make a backup now, and list them")
VERIFY = Step(BACKUP, "Verify backups")
SAVE_SNAPSHOTS = Step(BACKUP, "Snapshots of etcd")

FOLLOW_SETTINGS = Step(NO_OUTAGE, "Move to a standby", language="ini")
CHECK_TAKE_OVER = Step(NO_OUTAGE, "Move to a standby", 0)
TAKE_OVER = Step(NO_OUTAGE, "Move to a standby", 1, (CORE,))
DISARM = Step(BACK, "Go back from a standby")
REHEARSE = Step(MIGRATE, "Replace etcd in a cluster", 0, (CORE, ETCDCTL))
CHECK_PORTS = Step(MIGRATE, "Replace etcd in a cluster", 1)

COMPOSE_IN = Step(COMPOSE, "Move in with Compose", 0, (without_image("busybox"), without_image(IMAGE)))
COMPOSE_BACK = Step(COMPOSE, "Go back with Compose", 0, (without_image("busybox"), without_image("etcd:test")))

TO_OWN_UNITS = [Step(OWN, "Move in", number) for number in range(4)]
KEEP_DISK = Step(OWN, "Keep etcd's disk")
TO_ETCDS_UNIT = [Step(REPLACE, "Move in", number) for number in range(4)]
WRITTEN_DROP_IN = Step(REPLACE, "After the move", language="ini")
TO_ETCD = [Step(BACK, "Move out", number) for number in range(4)]
CANCEL = Step(BACK, "Cancel the move out")
UNDO = [Step(BACK, "Undo the move", number) for number in range(2)]
LEAVE_THE_DROP_IN = Step(DEBIAN, "Leave the drop-in")
CHECK_AND_PURGE = Step(DEBIAN, "Remove etcd's package")
INSTALL_ETCD = Step(DEBIAN, "Install etcd again")
