"""A store in the package's units grows, restarts and is restored (members.md, upgrade.md and restore.md)."""

import re

import pytest
from framework.pages import Page, filled
from framework.waiting import until

from hosts.manual import procedures, steps
from hosts.manual.member import Member
from hosts.manual.procedures import Members, add_settings, installed
from hosts.stage import Stage

pytestmark = pytest.mark.extended

MEMBERSHIP = Page("operations/members.md")
UPGRADE = Page("operations/upgrade.md")
RESTORE = Page("operations/restore.md")


def client_urls(member: Member) -> list[str]:
    settings = filled(steps.CLUSTER_SETTINGS.text(), {"host-a:2379": f"{member.host.name}:2379"})
    return [it for it in settings.splitlines() if "CLIENT_URLS" in it]


def add_member(members: Members, new: Member, name: str) -> None:
    add, _, promote = MEMBERSHIP.block("Add a member").splitlines()
    printed = members[0].run(filled(add, {"add d": f"add {name}", "host-d": new.host.name}))
    settings = [f"METASTORE_{it}" for it in re.findall(r"^ETCD_(.*)$", printed, re.MULTILINE)]
    add_settings(new, *settings, *client_urls(new))
    new.run(MEMBERSHIP.inline("systemctl enable"))
    [added] = re.findall(r"^Member +(\w+) added", printed, re.MULTILINE)
    until(lambda: members[0].run(filled(promote, {"ID": added})), f"{name} is promoted")
    for member in members:
        add_settings(member, *(it for it in settings if "INITIAL_CLUSTER" in it))


def test_one_member_grows_to_three_which_restart_in_turn(stage: Stage) -> None:
    first, second, third = members = [installed(stage) for _ in range(3)]
    first.follow(steps.START_ONE)
    add_settings(first, MEMBERSHIP.inline("METASTORE_NAME="), MEMBERSHIP.inline("METASTORE_INITIAL_CLUSTER="))
    add_settings(first, *client_urls(first))
    first.run("systemctl restart metastore-core metastore-sidecar")
    first_id = first.status()["header"]["member_id"]
    first.run(filled(MEMBERSHIP.inline("etcdctl member update"), {"ID": f"{first_id:x}"}))
    add_member([first], second, "b")
    add_member([first, second], third, "c")
    assert third.run("etcdctl --endpoints=host-a:2379 get greeting") == "greeting\nhello\n"

    may_stop = UPGRADE.block("Restart or upgrade a cluster")
    for member in members:
        others = [it for it in members if it is not member]
        until(lambda it=member: it.run(may_stop), f"{member.host.name} may stop")
        member.run(UPGRADE.inline("systemctl stop"))
        assert others[0].host.paste(may_stop).status == 1, "a second member must not stop"
        procedures.write(others, f"without-{member.host.name}")
        member.follow(steps.INSTALL_DEB)
        member.run(UPGRADE.inline("systemctl start"))
        until(lambda it=member: it.run(UPGRADE.inline("curl --fail")), f"{member.host.name} is ready")
    assert len({it.contents() for it in members}) == 1
    assert first.run("etcdctl get --prefix --keys-only without-").split() == [f"without-host-{it}" for it in "abc"]


def test_a_cluster_is_restored_from_its_backups(stage: Stage) -> None:
    members = procedures.new_cluster(stage)
    for member in members:
        add_settings(member, "METASTORE_INITIAL_CLUSTER_STATE=existing")
        member.follow(steps.BACK_UP_TO_DIRECTORY)
    # The hosts share no directory, so one of them takes the backups and restores them.
    first = members[0]
    first.run("etcdctl put a wanted")
    revision = first.status()["header"]["revision"]
    until(lambda: first.follow(steps.RUN_COMMANDS), "the sidecar has taken a backup")
    first.run("etcdctl put a unwanted")
    first.follow(steps.RUN_COMMANDS)
    for member in members:
        member.run("systemctl stop metastore-sidecar metastore-core; mv /var/lib/metastore /srv/kept")

    # A shell that reads this line takes each & for the end of a command.
    token = "sv=2024-11-04&sp=rl&sig=c2lnbmF0dXJl"
    first.host.put("/etc/default/metastore-backup", f"AZURE_STORAGE_SAS_KEY={token}\n", 0o600)
    with_credentials = RESTORE.inline("sudo systemd-run")
    assert first.run(f"{with_credentials} printenv AZURE_STORAGE_SAS_KEY") == f"{token}\n"
    by_revision = RESTORE.block("Restore on hosts").splitlines()[-1]
    first.run(f"revision={revision}; {with_credentials} {by_revision}")
    first.run("chown -R metastore /srv/by-revision")
    add_settings(first, "METASTORE_DATA_DIR=/srv/by-revision")
    for member in members:
        member.run(RESTORE.inline("systemctl start"))

    for member in members:
        member.wait_until_healthy()
        assert member.run("etcdctl get a") == "a\nwanted\n"
    until(lambda: first.run("etcdctl member list").count(", false\n") == len(members), "all members vote")
