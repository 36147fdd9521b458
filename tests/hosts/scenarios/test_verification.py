"""A migration is complete only if the new server has the moved data, whatever happens behind the program's back."""

import pytest
from framework import tools

from hosts.manual import moves, procedures, steps
from hosts.manual.member import Member
from hosts.manual.migration import COMPLETE, EXPORT, PROGRAM, Move
from hosts.manual.moves import (
    CANCEL_DISCARDING,
    TO_ETCD,
    TO_ETCDS_UNIT,
    TO_OWN_UNITS,
    UNDO_DISCARDING,
    UNDO_STOP,
    move,
    operator,
)
from hosts.manual.procedures import ETCD, ETCD_DIR, OWN_DIR, OWN_UNITS, debian_etcd, expect, unpackaged_etcd, write
from hosts.stage import Stage

pytestmark = pytest.mark.extended

NOT_MOVED = "does not have the data that was moved"
# The blocks, and the unit and the directory of metastore.
ROUTES = pytest.mark.parametrize(
    ("blocks", "unit", "data"),
    [(TO_OWN_UNITS, "metastore-core", OWN_DIR), (TO_ETCDS_UNIT, "etcd", ETCD_DIR)],
    ids=["own_units", "etcds_unit"],
)


def save_other_stores(member: Member) -> None:
    """Writes /root/older.db, which lacks a write, and /root/foreign.db, which has other and more writes."""
    member.run("""
        etcdctl snapshot save /root/older.db; etcdctl put after snapshot
        export ETCDCTL_ENDPOINTS=http://localhost:22379
        systemd-run --unit=foreign --property=Type=notify etcd --data-dir /root/foreign \
          --listen-peer-urls http://localhost:22380 --{listen,advertise}-client-urls=$ETCDCTL_ENDPOINTS
        for number in $(seq 20); do etcdctl put a $number; done
        etcdctl snapshot save /root/foreign.db; systemctl stop foreign
    """)


def converted(member: Member, name: str) -> str:
    member.run(f"rm -rf /root/other; metastore-core restore /root/{name}.db --data-dir /root/other --bump-revision 0")
    return "/root/other"


def convert_wrongly(member: Member, name: str) -> None:
    """Core reads one of the other stores instead of etcd's directory."""
    script = f'#!/bin/sh\nshift 3\nexec /usr/bin/metastore-core restore --bump-revision=0 /root/{name}.db "$@"\n'
    member.host.put("/root/faulty/metastore-core", script, 0o755)
    member.run(f"PATH=/root/faulty:$PATH {TO_OWN_UNITS.convert}")


def swap(member: Member, path: str, other: str) -> None:
    member.run(f"chown -R --reference={path} {other}; mv {path} /root/swapping; mv {other} {path}")
    member.run(f"mv /root/swapping {other}")


def fails(member: Member, block: str, *reasons: str) -> None:
    done = member.host.paste(block)
    assert done.status == 1 and all(it in done.errors for it in reasons) and COMPLETE not in done.output, done
    assert COMPLETE not in member.run(f"{PROGRAM} status")


@ROUTES
def test_a_move_in_does_not_end_with_other_data(stage: Stage, blocks: Move, unit: str, data: str) -> None:
    [member] = members = unpackaged_etcd(stage)
    save_other_stores(member)
    before = member.contents()

    for name, difference in [("older", "it has the revision 5, and the data had 6"), ("foreign", "it has the hash")]:
        member.run(blocks.prepare + blocks.stop)
        convert_wrongly(member, name)
        fails(member, blocks.start, NOT_MOVED, difference, UNDO_STOP.strip())
        moves.undo(members, before)

    member.run(blocks.prepare + blocks.stop + blocks.convert)
    other = converted(member, "foreign")
    swap(member, data, other)
    operator(members).is_refused(member.host, blocks.start, "has the cluster id")
    swap(member, data, other)
    swap(member, f"{data}/state", f"{other}/state")
    operator(members).is_refused(member.host, blocks.start, "has changed since the conversion")
    swap(member, f"{data}/state", f"{other}/state")
    assert COMPLETE in member.run(blocks.start)
    expect(members, moves.SERVERS[blocks], before)

    member.run(f"systemctl stop {unit}")
    swap(member, data, other)
    member.run(f"systemctl start {unit}")
    fails(member, blocks.start, NOT_MOVED, "has the cluster id")
    fails(member, blocks.convert, NOT_MOVED)


@ROUTES
def test_a_move_out_does_not_end_with_other_data(stage: Stage, blocks: Move, unit: str, data: str) -> None:
    [member] = members = unpackaged_etcd(stage)
    save_other_stores(member)
    move(members, blocks)
    write(members, "kept")
    contents = member.contents()

    member.run(TO_ETCD.prepare + TO_ETCD.stop + TO_ETCD.convert)
    other = converted(member, "foreign")
    swap(member, data, other)
    operator(members).is_refused(member.host, TO_ETCD.start, "or its data was replaced")
    swap(member, data, other)
    assert COMPLETE in member.run(TO_ETCD.start)

    member.run("systemctl stop etcd")
    swap(member, f"{ETCD_DIR}/member", "/root/foreign/member")
    operator(members).is_refused(member.host, TO_ETCD.start, "has the cluster id")
    member.run("systemctl start etcd")
    fails(member, TO_ETCD.start, NOT_MOVED, CANCEL_DISCARDING)
    member.run("systemctl stop etcd")
    operator(members).is_refused(member.host, CANCEL_DISCARDING, "--assume-stopped added-members")
    member.run("systemctl start etcd")
    member.run(CANCEL_DISCARDING)
    expect(members, moves.SERVERS[blocks], contents)
    assert member.unit(unit) == "active"


def test_a_member_that_copies_the_data_is_verified_too(stage: Stage) -> None:
    first, converter, last = members = debian_etcd(stage, 3)
    hands = operator(members)
    hands.run(TO_OWN_UNITS.prepare)
    save_other_stores(converter)
    before = last.contents()
    hands.run(TO_OWN_UNITS.stop)
    convert_wrongly(converter, "older")
    hands.run(TO_OWN_UNITS.start, converter.host, first.host)
    fails(last, TO_OWN_UNITS.start, "it has the revision 5, and the data had 6")
    moves.undo(members, before)

    first.run("etcdctl snapshot save /root/same.db")
    move(members, TO_OWN_UNITS)
    assert all(COMPLETE in it.run(f"{PROGRAM} status") for it in members)

    # A store of its own, with the right revision and hash.
    first.run("systemctl stop metastore-core")
    swap(first, OWN_DIR, converted(first, "same"))
    first.run(f"sed -i '/^METASTORE_INITIAL_CLUSTER=/d' {procedures.SETTINGS}; systemctl start metastore-core")
    fails(first, TO_OWN_UNITS.start, "its cluster does not include host-b, host-c")
    assert COMPLETE not in hands.run(f"{PROGRAM} status", converter.host, last.host)


def test_an_empty_store_is_not_a_migration(stage: Stage) -> None:
    member = Member.downloaded(stage)
    members = [member]
    member.follow(steps.INSTALL_ETCD)
    before = procedures.with_history(members)[0].contents()
    installed = member.follow(steps.INSTALL_DEB)
    member.host.attempt("systemctl enable --now metastore-core metastore-sidecar")
    member.run("systemctl stop etcd")
    member.wait_until_healthy()
    assert member.server() == OWN_UNITS and not member.run("etcdctl get a")

    for block in (TO_OWN_UNITS.prepare, TO_OWN_UNITS.stop, TO_OWN_UNITS.convert, TO_OWN_UNITS.start):
        fails(member, block, "two unrelated stores", UNDO_STOP.strip(), UNDO_DISCARDING)
    assert "two unrelated stores" in member.run(f"{PROGRAM} status")
    moves.undo(members, before)
    procedures.reboot(members)
    move(members, TO_OWN_UNITS)
    assert TO_OWN_UNITS.prepare in installed and "enable --now" not in installed, installed


def test_data_whose_hash_depends_on_the_server_raises_no_false_alarm(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    hands = operator(members)

    def there_and_back() -> str:
        contents = member.contents()
        prepared = hands.move(TO_OWN_UNITS) + hands.move(TO_ETCD)
        assert COMPLETE in member.run(f"rm {EXPORT}; {PROGRAM} status")
        assert (member.server(), member.contents()) == (ETCD, contents)
        return prepared

    def compact() -> str:
        return f"etcdctl compact --physical {member.status()['header']['revision']}"

    for is_newest in (False, True):
        if is_newest:
            # A restore takes the place of an upgrade through each release.
            member.run("etcdctl snapshot save /root/old.db; systemctl stop etcd")
            for program in ("etcd", "etcdutl"):
                member.host.copy(tools.built("etcd") / program, "/usr/bin")
            restore(member, "")
        member.run("etcdctl put a 1; etcdctl put gone 1; etcdctl del gone")
        member.run(f"{compact()}; etcdctl put a 2")
        there_and_back()
        member.run("etcdctl del --prefix ''")
        member.run(f"{compact()}; etcdctl put gone 1; etcdctl del gone")
        there_and_back()

    member.run("etcdctl put a 1; etcdctl snapshot save /root/old.db; systemctl stop etcd")
    restore(member, "--bump-revision 1000 --mark-compacted")
    member.run("etcdctl put a 2")
    assert "an earlier --bump-revision" in there_and_back()


def restore(member: Member, options: str) -> None:
    own = f"--name host-a --initial-cluster {procedures.listed([member])}"
    member.run(f"rm -r {ETCD_DIR}; etcdutl snapshot restore /root/old.db --data-dir {ETCD_DIR} {own} {options}")
    member.run(f"chown -R etcd: {ETCD_DIR}; systemctl start etcd")
