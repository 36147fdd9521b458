"""Data that an operator converts or restores outside the steps of a move (migrate.md and go-back.md)."""

import pytest
from framework.waiting import throughout, until

from hosts.manual import moves, procedures, steps
from hosts.manual.faults import DROP_IN_FILE
from hosts.manual.member import Member
from hosts.manual.migration import COMPLETE, EXPORT, PROGRAM, RECORD
from hosts.manual.moves import TO_ETCD, TO_ETCDS_UNIT, TO_OWN_UNITS, UNDO_START, UNDO_STOP, move, operator
from hosts.manual.procedures import (
    ETCD,
    ETCD_DIR,
    OWN_DIR,
    OWN_UNITS,
    SETTINGS,
    Members,
    debian_etcd,
    expect,
    together,
    write,
)
from hosts.stage import Stage

pytestmark = pytest.mark.extended

STOP_ETCD = "systemctl disable --now etcd"
CONVERT = f"metastore-core restore {ETCD_DIR} --data-dir {OWN_DIR} --bump-revision 0; chown -R metastore: {OWN_DIR}"


def configure_own_units(members: Members) -> None:
    """The rehearsal writes the settings. Its record is removed, as if the operator had written them."""
    operator(members).run(TO_OWN_UNITS.prepare)
    operator(members).run(f"rm {RECORD}")


def test_three_members_are_replaced(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    members[0].is_careless = True
    members[0].follow(steps.REHEARSE)
    members[0].is_careless = False
    assert all(it.count(": ok\n") == 3 for it in together(members, steps.CHECK_PORTS))
    expect(members, ETCD, members[0].contents())
    procedures.replace_by_hand(members)


def test_core_in_etcds_unit_outlives_upgrades_and_leaves_the_drop_in(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    before = member.contents()
    member.host.put(DROP_IN_FILE, steps.WRITTEN_DROP_IN.text())
    assert member.host.attempt("systemctl daemon-reload; systemctl restart etcd").status
    assert member.unit("etcd", "ExecMainStatus") == "65", "core refuses data that was not converted"
    assert member.run(f"ls {ETCD_DIR}") == "member\n"

    procedures.stop_by_hand(member)
    procedures.convert_and_start_by_hand(members, member)
    expect(members, procedures.IN_PLACE, before)
    write(members, "b")
    member.run("apt-get install --reinstall etcd-server")
    member.follow(steps.INSTALL_DEB)
    procedures.reboot(members)
    moves.leave_drop_in(members)
    moves.purge(members)
    procedures.reboot(members)


def test_hosts_without_a_record_go_back(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)

    def to_own_units(members: Members) -> None:
        move(members, TO_OWN_UNITS)
        member.run(f"rm {RECORD}")

    for move_in in (to_own_units, procedures.replace_by_hand):
        before = member.contents()
        member.run(f"rm -f {RECORD} {EXPORT}")
        move_in(members)
        status = member.run(f"{PROGRAM} status")
        assert "metastore runs on every member" in status and COMPLETE not in status, status
        moves.undo(members, before)
        move_in(members)
        write(members, "kept")
        move(members, TO_ETCD)


def test_a_conversion_on_two_hosts_creates_no_second_store(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    before = members[0].contents()
    configure_own_units(members)
    for member in procedures.leader_last(members):
        member.run(STOP_ETCD)
    for member in members[:2]:
        member.run(CONVERT)
    for member in members:
        member.run("systemctl start --no-block metastore-core")
    until(lambda: all(it.run("ss -Hltn 'sport = 2380'") for it in members), "all members listen for peers")

    def is_writable(member: Member) -> bool:
        return member.host.attempt("etcdctl put split brain").status == 0

    throughout(30, lambda: not all(map(is_writable, members[:2])), "at most one of the two stores accepts writes")
    moves.undo(members, before)


def test_one_of_three_members_does_not_start_alone(stage: Stage) -> None:
    first, *others = debian_etcd(stage, 3)
    before = first.contents()
    configure_own_units([first])
    # As in kubeadm's manifest, the list omits members.
    first.run(f"sed -i '/^METASTORE_INITIAL_CLUSTER=/d' {SETTINGS}; {STOP_ETCD}")
    procedures.add_settings(first, "METASTORE_INITIAL_CLUSTER=host-a=http://host-a:2380")

    start = "systemctl enable --now metastore-core metastore-sidecar && etcdctl endpoint hashkv"
    assert first.host.paste(start).status, "without the conversion, metastore does not start empty"
    first.run(CONVERT)
    assert first.host.paste(start).status
    assert first.unit("metastore-core", "ExecMainStatus") == "64"
    assert "one of 3 members" in first.paste(steps.VALIDATE).output
    assert others[0].contents() == before

    procedures.add_settings(first, "METASTORE_FORCE_NEW_CLUSTER=true")
    first.run(start)
    expect([first], OWN_UNITS, before)


def test_a_killed_conversion_does_not_block_the_next_attempt(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    before = member.contents()
    for way_back, leftover in [(UNDO_STOP + UNDO_START, "! -e"), ("systemctl enable --now etcd", "-e")]:
        configure_own_units(members)
        member.run(f"""
            {STOP_ETCD}
            metastore-core restore {ETCD_DIR} --data-dir {OWN_DIR} &
            until [[ -e {OWN_DIR}/restoring ]]; do :; done
            kill -KILL $!; ! wait $!
        """)
        operator(members).run(way_back)
        expect(members, ETCD, before)
        member.run(f"test {leftover} {OWN_DIR}/restoring")
    move(members, TO_OWN_UNITS)


def test_a_store_that_is_in_the_way_is_moved_elsewhere(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    member.run(f"systemctl stop etcd; {CONVERT}; systemctl start etcd")
    write(members, "later")
    operator(members).is_refused(member.host, TO_OWN_UNITS.prepare, "move the contents of that directory elsewhere")
    member.run(f"mkdir /root/obsolete; mv {OWN_DIR}/* /root/obsolete")
    move(members, TO_OWN_UNITS)


def start_etcd(member: Member) -> None:
    """The last sentence for hosts of "Restore a snapshot yourself"."""
    member.run(f"""
        rm -f /etc/systemd/system/etcd.service.d/{{metastore,retired}}.conf {RECORD}
        systemctl daemon-reload; systemctl enable --now --no-block etcd
    """)


def test_an_export_is_restored_while_metastore_is_stopped(stage: Stage) -> None:
    [member] = members = procedures.unpackaged_etcd(stage)
    for blocks, data, option in [(TO_OWN_UNITS, OWN_DIR, ""), (TO_ETCDS_UNIT, ETCD_DIR, "--in-place")]:
        move(members, blocks)
        write(members, "kept")
        contents = member.contents()
        restore = f"{PROGRAM} restore {option} {procedures.listed(members)} {EXPORT}"
        operator(members).run(UNDO_STOP)
        assert "is missing" in member.host.attempt(restore).errors
        member.run(f"metastore-core export {data} {EXPORT}; {restore}")
        start_etcd(member)
        expect(members, ETCD, contents)
        procedures.reboot(members)


def test_an_outdated_export_is_not_restored(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    move(members, TO_OWN_UNITS)
    member.run(f"etcdctl snapshot save {EXPORT}")
    write(members, "later")
    restore = f"{PROGRAM} restore {procedures.listed(members)} {EXPORT}"
    member.run("systemctl stop metastore-sidecar metastore-core")
    assert "after a reboot" in member.host.attempt(restore).errors
    member.run("systemctl disable metastore-sidecar metastore-core")
    assert "has run on this host" in member.host.attempt(restore).errors


def test_members_that_restore_different_exports_form_no_cluster(stage: Stage) -> None:
    first, second = members = debian_etcd(stage, 2)
    move(members, TO_OWN_UNITS)
    first.run("etcdctl snapshot save /root/old.db")
    write(members, "later")
    operator(members).run(UNDO_STOP)
    first.run(f"cp /root/old.db {EXPORT}")
    second.run(f"metastore-core export {OWN_DIR} {EXPORT}")
    for member in members:
        member.run(f"{PROGRAM} restore {procedures.listed(members)} {EXPORT}")
        start_etcd(member)
    until(lambda: "cluster ID mismatch" in first.run("journalctl --unit=etcd"), "the members refuse each other")
