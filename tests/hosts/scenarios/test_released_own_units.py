"""From Debian's etcd to metastore's own units, and out again, with the blocks of 0.3.0."""

import pytest
from framework.waiting import throughout, until

from hosts.manual import procedures, steps
from hosts.manual.member import Member
from hosts.manual.procedures import (
    ETCD,
    MOVE_IN,
    MOVE_OUT,
    OWN_UNITS,
    configure_etcd,
    debian_etcd,
    expect,
    together,
    write,
)
from hosts.manual.tls import MUTUAL_TLS, ROOT_LOGIN, secure_with_a_lease, serve_tls
from hosts.stage import Stage

pytestmark = pytest.mark.extended


def test_the_blocks_of_0_3_0_move_in_purge_and_move_out(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    serve_tls(stage, member)
    member.run("systemctl restart etcd")
    assert "retired.conf" in member.is_refused(steps.PURGE)
    member.follow(steps.REHEARSE)
    assert member.server() == ETCD
    procedures.move_in(members)
    write(members, "b")

    member.run("apt-get install --reinstall etcd-server; systemctl start etcd")
    assert member.unit("etcd") == "inactive", "neither an upgrade nor a dependency starts etcd"
    procedures.purge(members)
    procedures.reboot(members)

    member.follow(steps.INSTALL_ETCD)
    assert member.unit("etcd") == "inactive"
    serve_tls(stage, member)
    procedures.move_out(members)
    procedures.reboot(members)
    assert member.unit("metastore-core") == "inactive"


def test_own_units_survive_a_careless_reader(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, is_careless=True)
    member.follow(steps.REHEARSE)
    for step in MOVE_IN[1:]:
        member.is_refused(step)
    before = member.contents()
    procedures.move_in(members)
    procedures.paste_again(members, *MOVE_IN, *MOVE_OUT[2:], steps.UNDO_REPLACE, steps.LEAVE_DROP_IN)
    member.follow(steps.UNDO_MOVE)
    expect(members, ETCD, before)
    assert "later" in member.run("metastore-core inspect /var/lib/metastore/left.*/old --key later")

    procedures.move_in(members)
    procedures.reboot(members)
    write(members, "b")
    procedures.move_out(members)
    procedures.paste_again(members, *MOVE_OUT, steps.UNDO_MOVE, steps.PURGE, *MOVE_IN[2:])

    procedures.move_in(members)
    procedures.purge(members)
    member.is_refused(steps.UNDO_MOVE)


def test_three_members_move_in_and_out(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    assert all(it.count(": ok\n") == 3 for it in together(members, steps.CHECK_PORTS))
    before = members[0].contents()
    procedures.move_in(members)
    write(members, "undone")
    together(members, steps.UNDO_MOVE)
    expect(members, ETCD, before)

    procedures.move_in(members)
    procedures.paste_again(members, *MOVE_IN)
    procedures.purge(members)
    procedures.reboot(members)
    together(members, steps.INSTALL_ETCD)
    everyone = {steps.MEMBERS: procedures.listed(members)}
    assert "only on localhost" in members[0].is_refused(steps.MOVE_OUT_STOP, everyone)
    alone = {steps.MEMBERS: procedures.listed(members[:1])}
    assert "has 3 members" in members[0].is_refused(steps.MOVE_OUT_STOP, alone)
    for member in members:
        configure_etcd(member, procedures.cluster_settings(member, members))
    procedures.move_out(members)
    procedures.paste_again(members, *MOVE_OUT)


def test_three_members_keep_their_keys_users_and_leases(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    lease = secure_with_a_lease(stage, members)
    for member in members:
        member.exports |= ROOT_LOGIN

    procedures.move_in(members)
    procedures.purge(members)
    procedures.reboot(members)
    write(members, "b")
    together(members, steps.INSTALL_ETCD)
    for member in members:
        serve_tls(stage, member, MUTUAL_TLS + procedures.cluster_settings(member, members))
    procedures.move_out(members)
    assert "leased" in members[0].run(f"etcdctl lease timetolive {lease} --keys")
    assert "invalid user ID or password" in members[0].run("! ETCDCTL_PASSWORD=wrong etcdctl get a 2>&1")


def test_a_conversion_on_two_hosts_creates_no_second_store(stage: Stage) -> None:
    members = debian_etcd(stage, 3)
    before = members[0].contents()
    together(members, steps.MOVE_IN_PREPARE)
    for member in procedures.leader_last(members):
        member.follow(steps.MOVE_IN_STOP)
    together(members[:2], steps.MOVE_IN_CONVERT)
    for member in members:
        member.run("systemctl start --no-block metastore-core")
    until(lambda: all(it.run("ss -Hltn 'sport = 2380'") for it in members), "all members listen for peers")

    def is_writable(member: Member) -> bool:
        return member.host.attempt("etcdctl put split brain").status == 0

    throughout(30, lambda: not all(map(is_writable, members[:2])), "at most one of the two stores accepts writes")
    together(members, steps.UNDO_MOVE)
    expect(members, ETCD, before)


def test_one_of_three_members_does_not_start_alone(stage: Stage) -> None:
    first, *others = debian_etcd(stage, 3)
    # As with kubeadm: etcd ignores the list once it has data.
    configure_etcd(first, "ETCD_INITIAL_CLUSTER=host-a=http://host-a:2380\n")
    assert "has 3 members" in first.paste(steps.MOVE_IN_PREPARE).errors
    assert "has 3 members" in first.is_refused(steps.MOVE_IN_STOP)

    # The reader stops etcd by hand, so that the program cannot count the members.
    before = first.contents()
    first.run("systemctl stop etcd")
    first.follow(steps.MOVE_IN_STOP)
    assert first.paste(steps.MOVE_IN_START).status, "without the conversion, metastore does not start empty"
    first.follow(steps.MOVE_IN_CONVERT)
    assert first.paste(steps.MOVE_IN_START).status
    assert first.unit("metastore-core", "ExecMainStatus") == "64"
    assert "one of 3 members" in first.paste(steps.VALIDATE).output
    assert others[0].contents() == before

    first.run("echo METASTORE_FORCE_NEW_CLUSTER=true >>/etc/default/metastore")
    first.follow(steps.MOVE_IN_START)
    expect([first], OWN_UNITS, before)


def test_one_slip_in_moving_out_loses_nothing(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    names = {steps.MEMBERS: procedures.listed(members)}
    procedures.move_in(members)
    # As on a host that began with metastore, and installed etcd later.
    member.run("rm -r /etc/systemd/system/etcd.service.d; systemctl daemon-reload; systemctl enable etcd")

    member.follow(steps.MOVE_OUT_STOP, names)
    member.follow(steps.MOVE_OUT_EXPORT)
    member.host.reboot()
    assert member.unit("etcd") == "inactive", "the old etcd does not serve between the steps"
    assert "list differs" in member.is_refused(steps.MOVE_OUT_RESTORE, {steps.MEMBERS: "host-a=http://host-a:2380"})

    # The reader abandons the move, and resumes it later without a new export.
    member.run("systemctl enable --now metastore-core metastore-sidecar")
    write(members, "later")
    assert "already exists" in member.is_refused(steps.MOVE_OUT_STOP, names)
    member.run("systemctl stop metastore-sidecar metastore-core")
    assert "after a reboot" in member.is_refused(steps.MOVE_OUT_RESTORE, names)
    member.run("systemctl disable metastore-sidecar metastore-core")
    assert "has run on this host" in member.is_refused(steps.MOVE_OUT_RESTORE, names)

    member.run("rm /var/lib/metastore.db; systemctl start metastore-core metastore-sidecar")
    member.run("etcdctl member add added --learner --peer-urls=http://host-b:2380")
    assert "more members" in member.is_refused(steps.UNDO_MOVE)
    member.run("etcdctl member remove $(etcdctl member list | grep true$ | cut -d, -f1)")
    procedures.move_out(members)


def test_members_that_restore_different_exports_form_no_cluster(stage: Stage) -> None:
    first, second = members = debian_etcd(stage, 2)
    names = {steps.MEMBERS: procedures.listed(members)}
    procedures.move_in(members)
    first.run("etcdctl snapshot save /root/old.db")
    write(members, "later")
    for member in procedures.leader_last(members):
        member.follow(steps.MOVE_OUT_STOP, names)
    first.run("cp /root/old.db /var/lib/metastore.db")
    second.follow(steps.MOVE_OUT_EXPORT)
    for member in members:
        member.run(f"metastore-migrate restore {procedures.listed(members)} /var/lib/metastore.db")
        member.run("rm /etc/systemd/system/etcd.service.d/retired.conf; systemctl daemon-reload")
        member.run("systemctl start --no-block etcd")
    until(lambda: "cluster ID mismatch" in first.run("journalctl --unit=etcd"), "the members refuse each other")


def test_flags_and_yaml_files_name_the_data_directory(stage: Stage) -> None:
    [member] = members = debian_etcd(stage, plain=["/srv/by-flag", "/var/lib/metastore"])
    # A stale copy remains in the default directory.
    member.run("chown metastore: /var/lib/metastore; systemctl stop etcd; cp -a /var/lib/etcd/default/. /srv/by-flag")
    member.run("sed -i /ETCD_DATA_DIR/d /usr/lib/systemd/system/etcd.service; systemctl daemon-reload")
    configure_etcd(member, 'DAEMON_ARGS="--data-dir /srv/by-flag --max-txn-ops=500"\n')
    member.run("systemctl start etcd")
    write(members, "b")
    procedures.move_in(members)
    assert "METASTORE_MAX_TXN_OPS='500'" in member.run("cat /etc/default/metastore")
    write(members, "c")

    member.host.put("/etc/etcd.yaml", "name: host-a\ndata-dir: /var/lib/etcd/by-yaml\n")
    configure_etcd(member, 'DAEMON_ARGS="--config-file /etc/etcd.yaml"\nETCD_DATA_DIR=/var/lib/etcd/default\n')
    procedures.move_out(members)
    member.run("test -d /var/lib/etcd/by-yaml/member")
    write(members, "d")

    configure_etcd(member, "DAEMON_ARGS=\n")
    assert "uses another directory" in member.is_refused(steps.MOVE_IN_PREPARE)
    member.run("sed -i '$d' /etc/default/etcd")
    procedures.move_in(members)
