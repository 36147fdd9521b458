"""The blocks of the pages, each with the faults on which it must stop before it changes anything."""

from dataclasses import dataclass
from pathlib import Path

from framework.pages import Page

from hosts.manual.faults import (
    CHECKSUMS,
    CORE,
    DROP_IN,
    ETCD_DATA,
    ETCD_PROGRAM,
    ETCD_UNIT,
    ETCDCTL,
    EXPORTED,
    INVALID_ETCD,
    OTHER_NAME,
    OWN_DATA,
    OWN_UNITS,
    RESTORE_TOOLS,
    SCRIPT,
    Fault,
    without,
    without_image,
    without_user,
)

INSTALL = "deploy/install.md"
HOSTS = "deploy/hosts.md"
REPLACE = "deploy/replace.md"
MIGRATE = "deploy/migrate.md"
OWN = "deploy/own-units.md"
NO_OUTAGE = "deploy/no-outage.md"
COMPOSE = "deploy/compose.md"
BACK = "deploy/go-back.md"
RELEASED = str(Path(__file__).with_name("released.md"))
DEBIAN = "deploy/debian.md"
BACKUP = "operations/backup.md"

# The pages' placeholders.
MEMBERS = "a=http://host-a:2380,b=http://host-b:2380,c=http://host-c:2380"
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

# The remaining blocks are those of 0.3.0.
_BOTH_UNITS = (*ETCD_UNIT, *OWN_UNITS[1:], ETCD_PROGRAM)
MOVE_IN_PREPARE = Step(RELEASED, "Move in on hosts", 0, (*_BOTH_UNITS, ETCD_DATA, ETCDCTL, INVALID_ETCD))
MOVE_IN_STOP = Step(RELEASED, "Move in on hosts", 1, (*_BOTH_UNITS, ETCD_DATA, INVALID_ETCD))
MOVE_IN_CONVERT = Step(RELEASED, "Move in on hosts", 2, (*_BOTH_UNITS, ETCD_DATA))
MOVE_IN_START = Step(RELEASED, "Move in on hosts", 3, (SCRIPT, *OWN_UNITS))
UNDO_MOVE = Step(RELEASED, "Undo the move", 0, (*_BOTH_UNITS, ETCD_DATA))

_MOVING_OUT = (*_BOTH_UNITS, OWN_DATA, RESTORE_TOOLS, OTHER_NAME)
MOVE_OUT_CHECK = Step(RELEASED, "Move out", 0, _MOVING_OUT)
MOVE_OUT_STOP = Step(RELEASED, "Move out", 1, _MOVING_OUT)
MOVE_OUT_EXPORT = Step(RELEASED, "Move out", 2, (SCRIPT, *OWN_UNITS, OWN_DATA))
MOVE_OUT_RESTORE = Step(RELEASED, "Move out", 3, (*_MOVING_OUT, EXPORTED))

_IN_PLACE = (*ETCD_UNIT, ETCD_DATA, DROP_IN)
DROP_IN_TEXT = Step(RELEASED, "Replace etcd in its systemd unit", language="ini")
REPLACE_ONE = Step(RELEASED, "Replace etcd in its systemd unit", 0, (*_IN_PLACE, ETCDCTL, INVALID_ETCD))
REPLACE_CHECK = Step(RELEASED, "Several members", 0, (*_IN_PLACE, ETCDCTL))
REPLACE_STOP = Step(RELEASED, "Several members", 1, _IN_PLACE)
REPLACE_CONVERT = Step(RELEASED, "Several members", 2, (*ETCD_UNIT, ETCD_DATA))
REPLACE_START = Step(RELEASED, "Several members", 3, _IN_PLACE)
UNDO_REPLACE = Step(RELEASED, "Undo the migration", 0, (*_IN_PLACE, ETCD_PROGRAM))

_GOING_BACK = (*_IN_PLACE, ETCD_PROGRAM, RESTORE_TOOLS, OTHER_NAME)
GO_BACK_CHECK = Step(RELEASED, "Go back", 0, _GOING_BACK)
GO_BACK_STOP = Step(RELEASED, "Go back", 1, _GOING_BACK)
GO_BACK_EXPORT = Step(RELEASED, "Go back", 2, (*ETCD_UNIT, ETCD_DATA))
GO_BACK_RESTORE = Step(RELEASED, "Go back", 3, (*_GOING_BACK, EXPORTED))

LEAVE_DROP_IN = Step(RELEASED, "Leave the drop-in", 0, (*_IN_PLACE, *OWN_UNITS[1:], ETCDCTL))
PURGE = Step(RELEASED, "Remove etcd's package", 0, (ETCDCTL,))
