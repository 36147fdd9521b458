"""The manual's migrations on hosts with systemd. Each checks that the data and its hash stay the same."""

from hosts.manual import steps
from hosts.manual.member import STATE
from hosts.manual.migration import Move, Operator
from hosts.manual.procedures import ETCD, IN_PLACE, OWN_UNITS, Members, expect, purging, write

TO_OWN_UNITS = Move(*(it.text() for it in steps.TO_OWN_UNITS))
TO_ETCDS_UNIT = Move(*(it.text() for it in steps.TO_ETCDS_UNIT))
TO_ETCD = Move(*(it.text() for it in steps.TO_ETCD))
UNDO_STOP, UNDO_START = (it.text() for it in steps.UNDO)
UNDO_DISCARDING = f"{UNDO_START.strip()} --discard-writes"
CANCEL = steps.CANCEL.text()
CANCEL_DISCARDING = f"{CANCEL.strip()} --discard-writes"
SERVERS = {TO_OWN_UNITS: OWN_UNITS, TO_ETCDS_UNIT: IN_PLACE, TO_ETCD: ETCD}


def operator(members: Members) -> Operator:
    """The program finds the addresses and the certificates itself, so the shell has only the login."""
    login = {name: value for name, value in members[0].exports.items() if name in ("ETCDCTL_USER", "ETCDCTL_PASSWORD")}
    shell = "".join(f"export {name}={value}\n" for name, value in login.items())
    return Operator([it.host for it in members], STATE, shell)


def move(members: Members, blocks: Move) -> str:
    """Returns the output of the first step."""
    contents = members[0].contents()
    before = members[0].hash()
    prepared = operator(members).move(blocks)
    expect(members, SERVERS[blocks], contents)
    assert [it.hash() for it in members] == [before] * len(members)
    return prepared


def undo(members: Members, contents: str) -> None:
    operator(members).run(UNDO_STOP)
    operator(members).run(UNDO_DISCARDING)
    expect(members, ETCD, contents)


def leave_drop_in(members: Members) -> None:
    """One host at a time, while the others serve. Each runs the command twice. The first member may be stopped."""
    before = members[-1].status()["header"]["cluster_id"]
    for member in members:
        operator(members).run(steps.LEAVE_THE_DROP_IN.text(), member.host, member.host)
        write([member], f"after-{member.host.name}")
    expect(members, OWN_UNITS, members[0].contents())
    assert members[0].status()["header"]["cluster_id"] == before


def purge(members: Members) -> None:
    with purging(members):
        operator(members).run(steps.CHECK_AND_PURGE.text())
