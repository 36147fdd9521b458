"""A store that a step has stopped stays stopped, and one that has run all the same is noticed."""

import pytest

from hosts.manual import moves
from hosts.manual.growth import add_member, growing_etcd
from hosts.manual.member import Member
from hosts.manual.moves import CANCEL, TO_ETCD, TO_OWN_UNITS, UNDO_DISCARDING, UNDO_START, UNDO_STOP, move, operator
from hosts.manual.procedures import ETCD, OWN_UNITS, debian_etcd, expect, write
from hosts.stage import Stage

pytestmark = pytest.mark.extended

CLIENT = """[Unit]
Wants=metastore-core.service
After=metastore-core.service
[Service]
ExecStart=sleep inf
[Install]
WantedBy=multi-user.target
"""


def add_client(member: Member) -> None:
    member.host.put("/etc/systemd/system/client.service", CLIENT)
    member.run("systemctl daemon-reload; systemctl enable client")


def expect_that_nothing_starts_core(member: Member) -> None:
    member.host.reboot()
    member.run("timeout 30 systemctl restart client metastore-core")
    assert (member.unit("client"), member.unit("metastore-core")) == ("active", "inactive")


def force_start(member: Member, unit: str) -> None:
    member.run(f"rm -f /etc/systemd/system/{unit}.service.d/retired.conf; systemctl daemon-reload")
    member.run(f"systemctl start --no-block {unit}")


def test_added_members_stay_stopped_after_an_undo(stage: Stage) -> None:
    [first] = members = growing_etcd(stage)
    before = first.contents()
    move(members, TO_OWN_UNITS)
    added = [add_member(stage, first) for _ in range(2)]
    operator([first, *added]).run(UNDO_STOP)
    first.run(UNDO_DISCARDING)
    for member in added:
        add_client(member)
        expect_that_nothing_starts_core(member)
    expect(members, ETCD, before)


def test_a_dependency_does_not_start_core_during_a_move_out(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    move(members, TO_OWN_UNITS)
    add_client(member)
    contents = member.contents()
    member.run(TO_ETCD.prepare)
    for block in (TO_ETCD.stop, TO_ETCD.convert, TO_ETCD.start):
        member.run(block)
        expect_that_nothing_starts_core(member)
    member.run("rm /etc/systemd/system/metastore-core.service.d/retired.conf; systemctl daemon-reload")
    member.run(TO_ETCD.start)
    expect_that_nothing_starts_core(member)
    expect(members, ETCD, contents)


def test_a_store_that_has_run_since_its_stop_is_not_replaced_by_older_data(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    hands = operator(members)
    for blocks, unit, server, way_back in [
        (TO_OWN_UNITS, "etcd", ETCD, UNDO_START),
        (TO_ETCD, "metastore-core", OWN_UNITS, CANCEL),
    ]:
        member.run(blocks.prepare + blocks.stop + blocks.convert)
        force_start(member, unit)
        member.wait_until_healthy()
        write(members, "after-the-stop")
        contents = member.contents()
        member.run(f"systemctl stop {unit}")
        for block in (blocks.start, blocks.convert):
            assert way_back in hands.is_refused(member.host, block, "has run on this host since its stop")
        member.run(way_back)
        expect(members, server, contents)
        move(members, blocks)


def test_a_write_without_the_stopped_converter_survives_a_move_out(stage: Stage) -> None:
    first, converter, last = members = debian_etcd(stage, 3)
    hands = operator(members)
    move(members, TO_OWN_UNITS)
    hands.run(TO_ETCD.prepare)
    hands.run(TO_ETCD.stop, first.host, converter.host)
    force_start(first, "metastore-core")
    last.wait_until_healthy()
    write(members, "without-the-converter")
    contents = last.contents()
    first.run("systemctl stop metastore-core")
    hands.follow_messages(last.host)
    expect(members, moves.SERVERS[TO_ETCD], contents)
