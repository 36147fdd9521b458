"""Migrations of hosts with a history: other disks, expiring leases, and members that were added or replaced."""

import pytest
from framework.waiting import until

from hosts.manual import moves, procedures, steps
from hosts.manual.faults import DROP_IN_FILE
from hosts.manual.growth import add_member, growing_etcd
from hosts.manual.member import Member, removal
from hosts.manual.migration import EXPORT, PROGRAM
from hosts.manual.moves import (
    CANCEL,
    TO_ETCD,
    TO_ETCDS_UNIT,
    TO_OWN_UNITS,
    UNDO_DISCARDING,
    UNDO_STOP,
    move,
    operator,
)
from hosts.manual.procedures import (
    ETCD,
    OWN_UNITS,
    SETTINGS,
    Members,
    configure_etcd,
    debian_etcd,
    expect,
    installed,
    write,
)
from hosts.stage import Stage

pytestmark = pytest.mark.extended


def test_a_separate_log_moves_in_and_out(stage: Stage) -> None:
    [member] = members = procedures.unpackaged_etcd(stage, plain=["/srv/wal"])
    # A stale copy remains in the data directory.
    member.run("systemctl stop etcd; cp -a /var/lib/etcd/default/member/wal /srv/wal/etcd; chmod 755 /srv/wal")
    configure_etcd(member, "ETCD_WAL_DIR=/srv/wal/etcd\n")
    member.run("systemctl start etcd; etcdctl put key old")
    for blocks in (TO_OWN_UNITS, TO_ETCDS_UNIT):
        member.run(f"rm -f {EXPORT}; etcdctl put gone 1")
        before = member.contents()
        assert "Leave --wal-dir" in move(members, blocks)
        moves.undo(members, before)
        move(members, blocks)
        member.run("etcdctl put key new; etcdctl del gone")
        move(members, TO_ETCD)
        member.run("test ! -e /var/lib/etcd/default/member/wal; ls /srv/wal/etcd/left.*/old/*.wal")
        procedures.reboot(members)


def test_a_data_directory_may_be_a_mount_point(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, plain=["/srv/etcd"])
    # A stale copy remains in the default directory.
    member.run("systemctl stop etcd; cp -a /var/lib/etcd/default/. /srv/etcd")
    configure_etcd(member, "ETCD_DATA_DIR=/srv/etcd\n")
    member.run("systemctl start etcd")
    move(members, TO_ETCDS_UNIT)
    write(members, "b")
    move(members, TO_ETCD)

    before = member.contents()
    move(members, TO_ETCDS_UNIT)
    write(members, "undone")
    moves.undo(members, before)

    move(members, TO_ETCDS_UNIT)
    assert "retired.conf" in member.is_refused(steps.CHECK_AND_PURGE)
    moves.leave_drop_in(members)


def test_flags_and_yaml_files_name_the_data_directory(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, plain=["/srv/by-flag", "/var/lib/metastore"])
    # A stale copy remains in the default directory.
    member.run("chown metastore: /var/lib/metastore; systemctl stop etcd; cp -a /var/lib/etcd/default/. /srv/by-flag")
    member.run("sed -i /ETCD_DATA_DIR/d /usr/lib/systemd/system/etcd.service; systemctl daemon-reload")
    configure_etcd(member, 'DAEMON_ARGS="--data-dir /srv/by-flag --max-txn-ops=500"\n')
    member.run("systemctl start etcd")
    write(members, "b")
    move(members, TO_OWN_UNITS)
    assert "METASTORE_MAX_TXN_OPS='500'" in member.run(f"cat {SETTINGS}")
    write(members, "c")

    member.host.put("/etc/etcd.yaml", "name: host-a\ndata-dir: /var/lib/etcd/by-yaml\n")
    configure_etcd(member, 'DAEMON_ARGS="--config-file /etc/etcd.yaml"\nETCD_DATA_DIR=/var/lib/etcd/default\n')
    move(members, TO_ETCD)
    member.run("test -d /var/lib/etcd/by-yaml/member")
    write(members, "d")

    configure_etcd(member, "DAEMON_ARGS=\n")
    done = member.host.paste(TO_OWN_UNITS.prepare)
    assert done.status == 1 and "uses another directory" in done.errors, done
    member.run("sed -i '$d' /etc/default/etcd")
    move(members, TO_OWN_UNITS)


def test_an_empty_etcd_and_an_old_export_do_not_harm_a_move_out(stage: Stage) -> None:
    """The host has begun with metastore, so nothing prevents etcd's package from starting an empty etcd."""
    member = installed(stage)
    members = [member]
    member.follow(steps.INSTALL_ETCD)
    # That etcd keeps running at other ports.
    configure_etcd(member, "ETCD_LISTEN_PEER_URLS=http://localhost:12380\n")
    configure_etcd(member, "ETCD_LISTEN_CLIENT_URLS=http://localhost:12379\n")
    configure_etcd(member, "ETCD_ADVERTISE_CLIENT_URLS=http://localhost:12379\n")
    member.run("systemctl restart etcd; sed -i /localhost:123/d /etc/default/etcd")
    member.run("systemctl enable --now metastore-core metastore-sidecar")
    before = procedures.with_history(members)[0].contents()

    prepare = f"{TO_ETCD.prepare.strip()} --initial-cluster {procedures.listed(members)}"
    # With its first snapshot, core creates a directory that would count as a change by the refused rehearsal.
    member.run(f"etcdctl snapshot save {EXPORT}")
    operator(members).is_refused(member.host, prepare, f"{EXPORT} already exists")
    member.run(f"rm {EXPORT}")
    operator(members).run(prepare)
    operator(members).run(TO_ETCD.stop)
    assert member.unit("etcd") == "inactive"
    operator(members).run(TO_ETCD.convert)
    member.host.reboot()
    assert member.unit("etcd") == "inactive", "the empty etcd does not serve between the steps"
    operator(members).run(TO_ETCD.start)
    expect(members, ETCD, before)


def grant_expiring_leases(member: Member) -> None:
    """One expires in each second of the next ten minutes."""
    member.run("""
        for ttl in $(seq 2 600); do
          curl -sSf localhost:2379/v3/lease/grant -d "{\\"ID\\": $ttl, \\"TTL\\": $ttl}"
          curl -sSf localhost:2379/v3/kv/put -d "{\\"key\\": \\"$(printf "lease-$ttl" | base64)\\", \\"lease\\": $ttl}"
        done
    """)


def expect_leases(members: Members, server: str) -> None:
    for member in members:
        member.wait_until_healthy()
        assert member.server() == server
    assert members[0].run("etcdctl get a --print-value-only") == "written in etcd\n"
    assert "lease-600" in members[0].run("etcdctl lease timetolive 258 --keys")
    assert not members[0].run("etcdctl get lease-2")


def test_leases_expire_while_etcd_is_being_stopped(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    grant_expiring_leases(members[0])
    operator(members).move(TO_OWN_UNITS)
    expect_leases(members, OWN_UNITS)


def test_a_leader_without_its_followers_logs_revocations(stage: Stage) -> None:
    """It can never commit them. A conversion by hand uses that leader's data."""
    members = debian_etcd(stage, 3)
    grant_expiring_leases(members[0])
    *followers, leader = procedures.leader_last(members)
    for member in followers:
        procedures.stop_by_hand(member)
    pending = "curl -sSf localhost:2379/metrics | grep '^etcd_server_proposals_pending [1-9]'"
    until(lambda: leader.run(pending), "the leader has proposed a revocation")
    procedures.stop_by_hand(leader)
    procedures.convert_and_start_by_hand(members, leader)
    expect_leases(members, procedures.IN_PLACE)


def test_a_store_on_etcds_disk_survives_the_purge(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, plain=["/srv/disk"])
    member.run("""
        systemctl stop etcd
        cp -a /var/lib/etcd/. /srv/disk
        echo '/srv/disk /var/lib/etcd none bind 0 0' >>/etc/fstab
        systemctl daemon-reload; mount /var/lib/etcd; systemctl start etcd
    """)
    assert "keep-etcds-disk" in member.run(TO_OWN_UNITS.prepare)
    member.follow(steps.KEEP_DISK)
    assert "keep-etcds-disk" not in move(members, TO_OWN_UNITS)
    member.run("test -f /srv/disk/metastore/IDENTITY")
    procedures.reboot(members)
    assert "and with it /var/lib/metastore" in member.is_refused(steps.CHECK_AND_PURGE)

    # The page has these steps in its text.
    member.run("""
        sed -i 's|/var/lib/etcd|/srv/store|' /etc/fstab
        mkdir /srv/store; systemctl daemon-reload; mount /srv/store; umount /var/lib/etcd
    """)
    moves.purge(members)
    procedures.reboot(members)


def test_an_undo_waits_for_members_that_were_added(stage: Stage) -> None:
    [first] = members = growing_etcd(stage)
    before = first.contents()
    move(members, TO_OWN_UNITS)
    second, third = (add_member(stage, first) for _ in range(2))

    hands = operator([first, second, third])
    # The undo requires no login.
    first.run("etcdctl user add root:secret; etcdctl user grant-role root root; etcdctl auth enable")

    start = UNDO_DISCARDING
    hands.run(UNDO_STOP, first.host)
    hands.is_refused(first.host, start, "metastore still runs on host-")
    hands.run(UNDO_STOP, second.host)
    hands.is_refused(first.host, f"{start} --assume-stopped host-c", "metastore still runs on host-c")
    third.host.cut_power()
    hands.is_refused(first.host, start, "add --assume-stopped host-c")
    hands.run(f"{start} --assume-stopped host-c", first.host)
    expect(members, ETCD, before)

    assert "Next" not in second.run(f"{PROGRAM} status"), "no message leads back to the discarded store"
    hands.is_refused(second.host, TO_OWN_UNITS.start, "the move was undone on host-a")
    hands.is_refused(second.host, CANCEL, "etcd runs on host-a")


def test_a_member_without_peers_does_not_count_as_stopped(stage: Stage) -> None:
    first, *others = members = debian_etcd(stage, 3)
    move(members, TO_OWN_UNITS)
    hands = operator(members)
    for member in others:
        until(lambda name=member.host.name: first.run(removal(name)), "the member is removed")
        hands.run(UNDO_STOP, member.host)
    first.run(f"sed -i '/^METASTORE_INITIAL_CLUSTER=/d' {SETTINGS}; systemctl restart metastore-core")
    assert not first.run("ss -Hltn 'sport = 2380'")
    hands.is_refused(others[0].host, UNDO_DISCARDING, "its port 2379 accepts clients")


def test_five_members_move_in_and_out(stage: Stage) -> None:
    members = debian_etcd(stage, 5)
    move(members, TO_OWN_UNITS)
    write(members, "b")
    move(members, TO_ETCD)


def test_a_log_in_the_data_directory_and_an_unknown_directive_are_no_obstacle(stage: Stage) -> None:
    [member] = members = procedures.unpackaged_etcd(stage)
    member.run("systemctl stop etcd; cd /var/lib/etcd/default; mv member/wal .")
    configure_etcd(member, "ETCD_WAL_DIR=/var/lib/etcd/default/wal\n")
    # As the package's directives are to an older systemd.
    member.host.put("/etc/systemd/system/etcd.service.d/new.conf", "[Service]\nPrivateNovelty=yes\n")
    member.run("systemctl daemon-reload; systemctl start etcd")
    member.run("mkdir /var/lib/etcd/default/snap")
    operator(members).is_refused(member.host, TO_ETCDS_UNIT.prepare, "snap belongs to another program")
    member.run("rmdir /var/lib/etcd/default/snap")

    before = member.contents()
    member.run(TO_ETCDS_UNIT.prepare + TO_ETCDS_UNIT.stop + TO_ETCDS_UNIT.convert)
    # As after a kill between writing the drop-in and reloading it.
    member.host.put(DROP_IN_FILE, steps.WRITTEN_DROP_IN.text())
    member.run(TO_ETCDS_UNIT.start)
    expect(members, procedures.IN_PLACE, before)
    write(members, "b")
    move(members, TO_ETCD)


def test_the_rehearsal_lists_all_problems_at_once(stage: Stage) -> None:
    first, *_others = members = debian_etcd(stage, 3)
    stale = procedures.listed(members).replace("host-c", "host-d")
    for member in members[:2]:
        configure_etcd(member, f"ETCD_INITIAL_CLUSTER={stale}\n")
    first.run("install -d -o etcd -m 755 /var/log/etcd")
    configure_etcd(first, "ETCD_LOGGER=zap\nETCD_LOG_OUTPUTS=/var/log/etcd/etcd.log\nETCD_ENABLE_V2=true\n")
    configure_etcd(first, "ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381\nETCD_INITIAL_CLUSTER_TOKEN=other\n")
    first.run("systemctl restart etcd; curl -sSf -X PUT localhost:2379/v2/keys/old -d value=1")

    in_place = first.host.paste(TO_ETCDS_UNIT.prepare)
    assert in_place.status == 1 and f"set it to {procedures.listed(members)}" in in_place.errors, in_place
    own = first.host.paste(TO_OWN_UNITS.prepare)
    assert own.status == 1 and "v2 API, which are not carried over" in own.output, own
    for problem in ("2 problems", "/var/log/etcd/etcd.log is not writable", "would listen on the same port"):
        assert problem in own.errors, own
    operator(members).is_refused(first.host, TO_OWN_UNITS.stop, "not prepared")

    first.run(f"sed -i -e s/:2381$/:2382/ -e 's|/var/log/etcd/etcd.log|stderr|' {SETTINGS}")
    move(members, TO_OWN_UNITS)
