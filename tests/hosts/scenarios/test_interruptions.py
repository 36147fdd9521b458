"""Migrations during which a copy is unfinished, a host is lost, or a disk cannot be written."""

import concurrent.futures

import pytest
from framework.waiting import until

from hosts.manual import procedures
from hosts.manual.member import removal
from hosts.manual.migration import EXPORT, PROGRAM, RECORD, Move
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
from hosts.manual.procedures import ETCD, OWN_UNITS, Members, debian_etcd, expect, write
from hosts.stage import Stage

pytestmark = pytest.mark.extended

# Holds the restore of a snapshot for as long as /root/held exists.
HOLDING_ETCDCTL = """#!/bin/sh
if [ "$2" = restore ]; then
  touch /root/held
  while [ -e /root/held ]; do sleep 0.1; done
fi
exec "/usr/bin/${0##*/}" "$@"
"""


def test_an_undo_during_the_first_copy_loses_no_write(stage: Stage) -> None:
    first, converter, last = members = debian_etcd(stage, 3)
    hands = operator(members)
    move(members, TO_OWN_UNITS)
    write(members, "before-the-copy")
    contents = converter.contents()
    hands.run(UNDO_STOP)
    for member in (first, last):
        # A joining member writes this file last.
        member.run("mv /var/lib/metastore/IDENTITY /root")
        hands.is_refused(member.host, UNDO_START, "Next, on host-b: metastore-migrate undo start")
        member.run(f"mv {RECORD} /root/record")
        hands.is_refused(member.host, UNDO_START, "must begin on the host whose data was converted")
        member.run(f"mv /root/record {RECORD}; mv /root/IDENTITY /var/lib/metastore")
    hands.is_refused(converter.host, UNDO_START, "metastore has served clients")
    hands.follow_messages(first.host)
    expect(members, OWN_UNITS, contents)


def move_and_write(members: Members, blocks: Move) -> str:
    """Returns the contents, which etcd's old data lacks."""
    move(members, blocks)
    write(members, "kept")
    return members[0].contents()


def test_a_move_out_waits_for_an_etcd_that_restarts(stage: Stage) -> None:
    first, converter, last = members = procedures.unpackaged_etcd(stage, 3)
    hands = operator(members)
    contents = move_and_write(members, TO_ETCDS_UNIT)
    hands.run(TO_ETCD.prepare)
    hands.run(TO_ETCD.stop)
    hands.run(TO_ETCD.convert + TO_ETCD.start, converter.host)
    hands.send_export()
    hands.is_refused(last.host, UNDO_DISCARDING, "this host is moving out")

    first.host.put("/usr/local/bin/etcdctl", HOLDING_ETCDCTL, 0o755)
    first.run("! test -e /usr/bin/etcdutl || ln -s etcdctl /usr/local/bin/etcdutl")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        starting = pool.submit(hands.run, f"{TO_ETCD.start.strip()} >/root/printed", first.host)
        until(lambda: first.run("ls /root/held"), "the restore has begun")
        converter.run("systemctl stop etcd")
        first.run("rm /root/held")
        until(lambda: starting.done() or first.run("grep 'Still waiting' /root/printed"), "the step waits")
        converter.run("systemctl start --no-block etcd")
        starting.result()
    hands.is_refused(last.host, UNDO_DISCARDING, "this host is moving out")
    hands.run(TO_ETCD.start, last.host)
    expect(members, ETCD, contents)


def test_a_host_that_a_move_out_has_skipped_follows_it(stage: Stage) -> None:
    first, converter, last = members = debian_etcd(stage, 3)
    hands = operator(members)
    contents = move_and_write(members, TO_OWN_UNITS)
    hands.run(TO_ETCD.prepare, first.host, converter.host)
    hands.run(TO_ETCD.stop, first.host, converter.host)
    hands.run(UNDO_STOP, last.host)
    hands.run(TO_ETCD.convert + TO_ETCD.start, converter.host)
    hands.send_export()
    hands.run(TO_ETCD.start, first.host)
    hands.is_refused(last.host, UNDO_DISCARDING, "this host must also move out")
    last.run(f"rm {EXPORT}")
    hands.follow_messages(last.host)
    expect(members, ETCD, contents)


def begin_to_move_out(members: Members) -> None:
    operator(members).run(TO_ETCD.prepare)
    operator(members).run(TO_ETCD.stop, members[0].host)


def test_a_host_that_is_moving_out_follows_an_undo(stage: Stage) -> None:
    first, *others = members = procedures.unpackaged_etcd(stage, 3)
    hands = operator(members)
    for blocks in (TO_OWN_UNITS, TO_ETCDS_UNIT):
        before = first.contents()
        move(members, blocks)
        begin_to_move_out(members)
        hands.run(UNDO_STOP)
        hands.is_refused(first.host, UNDO_DISCARDING, "this host is moving out")
        hands.run(UNDO_DISCARDING, *(it.host for it in [*others, first]))
        expect(members, ETCD, before)
    first.run("systemctl stop etcd")
    assert "on this host: metastore-migrate undo start" in first.run(f"{PROGRAM} status")


def test_a_move_out_is_cancelled_without_a_lost_converter(stage: Stage) -> None:
    first, converter, last = members = debian_etcd(stage, 3)
    hands = operator(members)
    move(members, TO_OWN_UNITS)
    begin_to_move_out(members)
    converter.host.cut_power()
    hands.is_refused(first.host, CANCEL, "add --assume-stopped host-b")
    hands.run(f"{CANCEL.strip()} --assume-stopped host-b", first.host)
    last.wait_until_healthy()
    write(members, "without-the-converter")
    converter.host.boot()
    expect(members, OWN_UNITS, last.contents())

    recorded = first.run(f"cat {RECORD}")
    last.run(UNDO_STOP)
    assert "Next, on host-c" in first.run(f"{PROGRAM} status")
    first.run(removal(last.host.name))
    until(lambda: "metastore runs on every member" in first.run(f"{PROGRAM} status"), "the member is forgotten")
    hands.run(CANCEL, first.host)
    assert first.run(f"cat {RECORD}") == recorded, "all hosts must agree on the converter"


def test_an_undo_stops_metastore_on_a_read_only_disk(stage: Stage) -> None:
    [member] = members = procedures.unpackaged_etcd(stage)
    for blocks in (TO_OWN_UNITS, TO_ETCDS_UNIT):
        before = member.contents()
        move(members, blocks)
        member.run("mount --bind -o ro /etc/systemd/system /etc/systemd/system")
        done = member.host.paste(UNDO_STOP)
        assert done.status == 1 and "metastore is stopped, but may start" in done.errors, done
        assert not member.run("ss -Hltn 'sport = 2379'")
        member.run("umount /etc/systemd/system")
        member.run(UNDO_STOP + UNDO_DISCARDING)
        expect(members, ETCD, before)
