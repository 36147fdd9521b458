"""Core in etcd's unit, and from there back to etcd or on to the own units, with the blocks of 0.3.0."""

import pytest

from hosts.manual import procedures, steps
from hosts.manual.faults import DROP_IN_FILE
from hosts.manual.procedures import ETCD, GO_BACK, IN_PLACE, debian_etcd, expect, together, write
from hosts.stage import Stage

pytestmark = pytest.mark.extended

# As the manual of 0.2.0 has them, with Debian's directory. Hosts still run with this drop-in.
RELEASED_DROP_IN = """[Service]
ExecStart=
ExecStart=/usr/bin/metastore-core $DAEMON_ARGS
RestartPreventExitStatus=64 65
TimeoutStartSec=infinity
"""
RELEASED_BLOCK = """systemctl stop etcd &&
mv -T /var/lib/etcd/default/member /var/lib/etcd/default/member.old &&
metastore-core restore /var/lib/etcd/default/member.old --data-dir /var/lib/etcd/default --bump-revision 0 &&
chown -R --reference=/var/lib/etcd/default /var/lib/etcd/default &&
systemctl daemon-reload &&
systemctl start etcd
"""


def there_and_back_twice(members: procedures.Members) -> None:
    procedures.replace_in_place(members)
    procedures.paste_again(members, steps.REPLACE_ONE, steps.REPLACE_STOP, steps.REPLACE_CONVERT, *GO_BACK[2:])
    procedures.go_back(members)
    procedures.paste_again(members, *GO_BACK, steps.UNDO_REPLACE)

    before = members[0].contents()
    procedures.replace_in_place(members)
    write(members, "undone")
    together(members, steps.UNDO_REPLACE)
    expect(members, ETCD, before)


def test_one_member_is_replaced_by_a_careless_reader(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, is_careless=True, plain=["/srv/etcd"])
    # A mount point cannot be moved. A stale copy remains in the default directory.
    member.run("systemctl stop etcd; cp -a /var/lib/etcd/default/. /srv/etcd")
    procedures.configure_etcd(member, "ETCD_DATA_DIR=/srv/etcd\n")
    member.run("systemctl start etcd")
    there_and_back_twice(members)
    procedures.replace_in_place(members)
    assert "retired.conf" in member.is_refused(steps.PURGE)
    procedures.leave_drop_in(members)
    procedures.paste_again(members, steps.UNDO_REPLACE, steps.UNDO_MOVE, *GO_BACK)


def test_three_members_are_replaced(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    members[0].host.put(DROP_IN_FILE, steps.DROP_IN_TEXT.text())
    assert "single member" in members[0].is_refused(steps.REPLACE_ONE)
    there_and_back_twice(members)
    procedures.replace_in_place(members)
    procedures.leave_drop_in(members)
    procedures.purge(members)
    procedures.reboot(members)


def test_the_steps_for_several_members_survive_a_careless_reader(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, is_careless=True)
    member.host.put(DROP_IN_FILE, steps.DROP_IN_TEXT.text())
    procedures.leave_etcd(members, IN_PLACE, *procedures.REPLACE_SEVERAL)


def test_the_released_drop_in_works_and_leads_to_the_own_units(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    before = member.contents()
    member.host.put(DROP_IN_FILE, RELEASED_DROP_IN)
    assert member.host.attempt("systemctl daemon-reload; systemctl restart etcd").status
    assert member.unit("etcd", "ExecMainStatus") == "65", "core refuses data that was not converted"
    assert member.run("ls /var/lib/etcd/default") == "member\n"

    member.host.follow(RELEASED_BLOCK)
    expect(members, IN_PLACE, before)
    write(members, "b")
    member.run("apt-get install --reinstall etcd-server")
    member.follow(steps.INSTALL_DEB)
    procedures.reboot(members)
    procedures.leave_drop_in(members)
    procedures.purge(members)
    procedures.reboot(members)

    # As after a move with the manual of 0.2.0, nothing prevents the package from starting an empty etcd.
    before = member.contents()
    member.run("rm -r /etc/systemd/system/etcd.service.d; systemctl stop metastore-core")
    member.follow(steps.INSTALL_ETCD)
    assert (member.server(), member.contents()) == (ETCD, "1 None")
    names = {steps.MEMBERS: procedures.listed(members)}
    member.follow(steps.MOVE_OUT_STOP, names)
    member.follow(steps.MOVE_OUT_EXPORT)
    member.follow(steps.MOVE_OUT_RESTORE, names)
    expect(members, ETCD, before)
