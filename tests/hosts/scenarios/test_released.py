"""Moves that the program of the last release has begun, and that this one finishes or undoes."""

import pytest

from hosts.manual import moves, released
from hosts.manual.migration import COMPLETE, EXPORT, PROGRAM, Move
from hosts.manual.moves import CANCEL, TO_ETCD, TO_ETCDS_UNIT, TO_OWN_UNITS, operator
from hosts.manual.procedures import Members, debian_etcd, expect, write
from hosts.stage import Stage

pytestmark = [pytest.mark.extended, released.REQUIRED]
ROUTES = pytest.mark.parametrize("blocks", [TO_OWN_UNITS, TO_ETCDS_UNIT], ids=["own_units", "etcds_unit"])


def with_both_programs(stage: Stage, count: int) -> Members:
    members = debian_etcd(stage, count)
    for member in members:
        released.install(member.host)
    return members


def begin(members: Members, blocks: Move, steps: int) -> None:
    """Runs the first steps with the released program. It runs the last step only on the converter."""
    hands = operator(members)
    first, converter, last = hands.in_order()
    # That program neither writes nor removes this drop-in.
    hands.run(f"rm -rf {EXPORT} /etc/systemd/system/metastore-core.service.d; systemctl daemon-reload")
    everywhere = [*first, converter, *last]
    plan = [(blocks.prepare, everywhere), (blocks.stop, everywhere), (blocks.convert, [converter])]
    for block, hosts in [*plan, (blocks.start, [converter])][:steps]:
        hands.run(released.block(block), *hosts)


@ROUTES
@pytest.mark.parametrize(("count", "points"), [(1, (1, 2, 3, 4)), (3, (4,))], ids=["one", "three"])
def test_a_move_of_the_last_release_is_finished(stage: Stage, blocks: Move, count: int, points: tuple) -> None:
    members = with_both_programs(stage, count)
    for steps in points:
        for direction in (blocks, TO_ETCD):
            write(members, f"before-{steps}")
            contents = members[0].contents()
            begin(members, direction, steps)
            operator(members).follow_messages(members[0].host)
            expect(members, moves.SERVERS[direction], contents)
            assert all(COMPLETE in it.run(f"{PROGRAM} status") for it in members)


@ROUTES
def test_a_move_of_the_last_release_is_undone(stage: Stage, blocks: Move) -> None:
    [member] = members = with_both_programs(stage, 1)
    before = member.contents()
    for steps in (2, 3, 4):
        begin(members, blocks, steps)
        moves.undo(members, before)
    begin(members, blocks, 4)
    for steps in (2, 3):
        begin(members, TO_ETCD, steps)
        member.run(CANCEL)
        expect(members, moves.SERVERS[blocks], before)


def test_an_export_of_the_last_release_is_refused_if_core_has_run_since(stage: Stage) -> None:
    [member] = members = with_both_programs(stage, 1)
    begin(members, TO_OWN_UNITS, 4)
    begin(members, TO_ETCD, 3)
    member.run("systemctl start metastore-core")
    write(members, "after-the-export")
    contents = member.contents()
    member.run("systemctl stop metastore-core")
    assert "has run on this host since" in member.host.paste(TO_ETCD.start).errors
    operator(members).run(CANCEL)
    operator(members).follow_messages(member.host)
    expect(members, moves.SERVERS[TO_ETCD], contents)
