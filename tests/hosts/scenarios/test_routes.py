"""The routes for systemd, in both directions, with and without mistakes (own-units.md, replace.md and go-back.md)."""

import pytest

from hosts.machine.host import Host
from hosts.manual import faults, moves, procedures, steps
from hosts.manual.migration import EXPORT, Move
from hosts.manual.moves import (
    CANCEL,
    TO_ETCD,
    TO_ETCDS_UNIT,
    TO_OWN_UNITS,
    UNDO_DISCARDING,
    UNDO_START,
    UNDO_STOP,
    move,
    operator,
)
from hosts.manual.procedures import ETCD, Members, debian_etcd, expect, together, write
from hosts.manual.tls import MUTUAL_TLS, ROOT_LOGIN, secure_with_a_lease, serve_tls
from hosts.stage import Stage


def test_debian_moves_in_purges_and_moves_out(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    serve_tls(stage, member)
    member.run("systemctl restart etcd")
    assert "retired.conf" in member.is_refused(steps.CHECK_AND_PURGE)
    move(members, TO_OWN_UNITS)
    assert member.unit("metastore-sidecar") == "active"
    write(members, "b")

    member.run("apt-get install --reinstall etcd-server; systemctl start etcd")
    assert member.unit("etcd") == "inactive", "neither an upgrade nor a dependency starts etcd"
    moves.purge(members)
    procedures.reboot(members)
    assert "move out instead" in member.run(f"{UNDO_STOP}! {UNDO_DISCARDING} 2>&1")
    member.run(TO_OWN_UNITS.start)

    member.follow(steps.INSTALL_ETCD)
    assert member.unit("etcd") == "inactive"
    serve_tls(stage, member)
    move(members, TO_ETCD)
    procedures.reboot(members)
    assert member.unit("metastore-core") == "inactive"


def move_with_mistakes(members: Members, blocks: Move) -> None:
    written = []

    def write_beside_a_stopped_member(host: Host) -> None:
        [member] = [it for it in members if it.host is host]
        member.wait_until_healthy()
        write([member], "between-the-stops")
        written.append(member.contents())

    operator(members).move_with_mistakes(blocks, write_beside_a_stopped_member)
    expect(members, moves.SERVERS[blocks], *written)


def there_and_back_with_mistakes(members: Members, blocks: Move) -> None:
    move_with_mistakes(members, blocks)
    write(members, "in-metastore")
    move_with_mistakes(members, TO_ETCD)
    before = members[0].contents()
    move(members, blocks)
    write(members, "undone")
    operator(members).undo_with_mistakes(UNDO_STOP, UNDO_START)
    expect(members, ETCD, before)
    kept = "for it in /var/lib/{etcd/default,metastore}/left.*/old; do metastore-core inspect $it --key undone; done"
    assert "put" in members[1].host.attempt(kept).output, "the discarded write is in left.*"


@pytest.mark.extended
def test_mistakes_with_the_own_units_lose_nothing(stage: Stage) -> None:
    there_and_back_with_mistakes(debian_etcd(stage, 3), TO_OWN_UNITS)


@pytest.mark.extended
def test_mistakes_with_etcds_unit_lose_nothing(stage: Stage) -> None:
    members = procedures.unpackaged_etcd(stage, 3)
    there_and_back_with_mistakes(members, TO_ETCDS_UNIT)
    move(members, TO_ETCDS_UNIT)
    assert members[0].run(f"cat {faults.DROP_IN_FILE}") == steps.WRITTEN_DROP_IN.text()

    leave = steps.LEAVE_THE_DROP_IN.text()
    first, second, _third = members
    first.run("systemctl stop etcd")
    operator(members).is_refused(second.host, leave, "host-a does not respond")
    moves.leave_drop_in(members)
    operator(members).run(faults.PURGE_SCRIPT.end)
    moves.purge(members)
    procedures.reboot(members)


def write_without_the_converter(members: Members, blocks: Move, unit: str) -> None:
    """The converter takes a crash for a stop, and starts with data that lacks a later write."""
    first, converter, last = members
    hands = operator(members)
    hands.run(blocks.prepare)
    first.run(f"systemctl stop {unit}")
    hands.run(blocks.stop, converter.host)
    first.run(f"systemctl start {unit}")
    last.wait_until_healthy()
    write(members, "without-the-converter")
    contents = last.contents()
    first.run(f"systemctl stop {unit}")
    hands.run(blocks.stop, last.host)
    hands.run(blocks.convert + blocks.start, converter.host)
    hands.follow_messages(last.host)
    expect(members, moves.SERVERS[blocks], contents)


@pytest.mark.extended
def test_a_stop_by_hand_and_a_cancelled_move_lead_back(stage: Stage) -> None:
    first, converter, last = members = procedures.unpackaged_etcd(stage, 3)
    hands = operator(members)
    write_without_the_converter(members, TO_OWN_UNITS, "etcd")
    # The cancellation must not put an older copy of the store back.
    converter.run("cd /var/lib/metastore; for it in left.{a..h}/old; do install -D -t $it IDENTITY; done")
    write_without_the_converter(members, TO_ETCD, "metastore-core")
    hands.run(f"rm {EXPORT}")
    write_without_the_converter(members, TO_ETCDS_UNIT, "etcd")
    write_without_the_converter(members, TO_ETCD, "etcd")
    hands.run(f"rm {EXPORT}")
    move(members, TO_OWN_UNITS)

    hands.run(TO_ETCD.prepare)
    hands.run(TO_ETCD.stop)
    hands.run(TO_ETCD.convert, converter.host)
    converter.run(f"cp {EXPORT} /root/stale.db")
    converter.host.send("/root/stale.db", first.host)
    hands.is_refused(first.host, CANCEL, "must first start on host-b")
    hands.run(CANCEL, converter.host, first.host, last.host)
    write(members, "after-the-cancellation")
    contents = last.contents()

    hands.run(TO_ETCD.prepare)
    hands.run(TO_ETCD.stop)
    hands.run(TO_ETCD.convert + TO_ETCD.start, converter.host)
    first.run(f"cp /root/stale.db {EXPORT}")
    hands.is_refused(first.host, TO_ETCD.start, "is not the file that host-b has exported")
    first.run(f"rm {EXPORT}")
    hands.follow_messages(last.host)
    hands.is_refused(converter.host, CANCEL, "may have new writes")
    expect(members, ETCD, contents)


@pytest.mark.extended
def test_three_members_keep_their_certificates_users_and_leases(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    lease = secure_with_a_lease(stage, members)
    assert "ETCDCTL_USER" in operator(members).attempt(members[0].host, TO_OWN_UNITS.prepare).errors
    for member in members:
        member.exports |= ROOT_LOGIN

    operator(members).run(TO_OWN_UNITS.prepare)
    wrong = f"ETCDCTL_PASSWORD=wrong {TO_OWN_UNITS.stop}"
    operator(members).is_refused(members[0].host, wrong, "refuses the user or the password")
    move(members, TO_OWN_UNITS)
    moves.purge(members)
    procedures.reboot(members)
    write(members, "b")
    together(members, steps.INSTALL_ETCD)
    alone = f"{TO_ETCD.prepare.strip()} --initial-cluster {procedures.listed(members[:1])}"
    for block, problem in [(TO_ETCD.prepare, "only on localhost"), (alone, "must name one member for each")]:
        done = operator(members).attempt(members[0].host, block)
        assert done.status == 1 and problem in done.errors, done
    for member in members:
        serve_tls(stage, member, MUTUAL_TLS + procedures.cluster_settings(member, members))
    move(members, TO_ETCD)
    assert "leased" in members[0].run(f"etcdctl lease timetolive {lease} --keys")
    assert "invalid user ID or password" in members[0].run("! ETCDCTL_PASSWORD=wrong etcdctl get a 2>&1")


@pytest.mark.extended
def test_the_rehearsal_stops_on_a_host_that_lacks_something(stage: Stage) -> None:
    [member] = members = procedures.unpackaged_etcd(stage)

    def check(blocks: Move, *lacking: faults.Fault) -> None:
        for fault in lacking:
            member.run(fault.begin)
            done = member.host.paste(blocks.prepare + blocks.stop)
            assert done.status and "is prepared" not in done.output, f"after `{fault.begin}`: {done}"
            member.run(fault.end)
        move(members, blocks)

    both = (*faults.ETCD_UNIT[1:], *faults.OWN_UNITS, faults.ETCD_PROGRAM, faults.INVALID_ETCD)
    check(TO_OWN_UNITS, *both, faults.ETCD_DATA)
    check(TO_ETCD, *both, faults.OWN_DATA, faults.RESTORE_TOOLS, faults.OTHER_NAME)
    member.run(f"rm {EXPORT}")
    check(TO_ETCDS_UNIT, *faults.ETCD_UNIT, faults.ETCD_DATA, faults.INVALID_ETCD)
    check(TO_ETCD, *faults.ETCD_UNIT, faults.ETCD_PROGRAM, faults.RESTORE_TOOLS)
