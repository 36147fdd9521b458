"""A new store in the package's units, and their sandbox (install.md, hosts.md and backup.md)."""

import re

import pytest
from framework.waiting import throughout, until

from hosts.manual import moves, procedures, steps
from hosts.manual.member import Member
from hosts.manual.procedures import OWN_UNITS, SETTINGS, UNITS, add_settings, installed
from hosts.stage import Stage

pytestmark = pytest.mark.extended

# Longer than the units' RestartSec.
RESTART_SECONDS = 8


def started(stage: Stage, is_careless: bool = False) -> Member:
    member = installed(stage, is_careless)
    member.follow(steps.START_ONE)
    return member


def expect_greeting(member: Member) -> None:
    member.wait_until_healthy()
    assert member.server() == OWN_UNITS
    assert member.run("etcdctl get greeting") == "greeting\nhello\n"
    until(lambda: member.run("curl --silent --fail http://127.0.0.1:2381/"), "the status page responds")


def test_the_data_outlives_the_package(stage: Stage) -> None:
    member = started(stage, is_careless=True)
    expect_greeting(member)
    member.is_refused(steps.BOOTSTRAP)
    add_settings(member, "METASTORE_LOG_LEVEL=warn")
    processes = [member.unit(it, "MainPID") for it in UNITS]
    member.run("dpkg --install metastore_*.deb")
    assert [member.unit(it, "MainPID") for it in UNITS] == processes, "an upgrade restarts nothing"

    member.host.cut_power()
    member.host.boot()
    expect_greeting(member)

    member.run(f"apt-get remove metastore; grep LOG_LEVEL=warn {SETTINGS}")
    assert member.run("ss -Hltn") == "", "a removal stops both units"
    member.run(f"apt-get purge metastore; test ! -e {SETTINGS}; id metastore")
    assert member.run("find /etc/systemd/system -name 'metastore*'") == ""
    member.follow(steps.INSTALL_DEB)
    member.run("systemctl start metastore-core metastore-sidecar")
    expect_greeting(member)


def test_the_archive_installs_and_upgrades(stage: Stage) -> None:
    member = Member.downloaded(stage)
    member.follow(steps.INSTALL_ETCD)
    member.run("etcdctl put a old; etcdctl put greeting hello")
    member.is_careless = True
    member.follow(steps.INSTALL_ARCHIVE)
    member.is_careless = False
    moves.move([member], moves.TO_OWN_UNITS)
    settings = member.run(f"cat {SETTINGS}")
    member.follow(steps.INSTALL_ARCHIVE)
    assert member.run(f"cat {SETTINGS}") == settings
    member.host.reboot()
    expect_greeting(member)


def test_a_new_cluster_survives_power_cuts(stage: Stage) -> None:
    members = procedures.new_cluster(stage, is_careless=True)
    members[0].run("etcdctl put a old")
    *followers, leader = procedures.leader_last(members)
    leader.host.cut_power()
    followers[0].wait_until_healthy()
    procedures.write(followers, "b")
    contents = followers[0].contents()
    for member in followers:
        member.host.cut_power()
    for member in members:
        member.host.boot()
    procedures.expect(members, OWN_UNITS, contents)


def test_settings_are_reloaded_and_only_crashes_restart(stage: Stage) -> None:
    member = started(stage)
    process = member.unit("metastore-core", "MainPID")
    status = member.run(f"cat /proc/{process}/status")
    assert all(re.search(it, status) for it in (r"CapBnd:\s0+\n", r"NoNewPrivs:\s1", r"Seccomp:\s2")), status

    def has_quota(size: int) -> bool:
        return f"\netcd_server_quota_backend_bytes {size}" in member.run("curl --silent 127.0.0.1:2379/metrics")

    add_settings(member, "METASTORE_QUOTA_BACKEND_BYTES=900000000")
    until(lambda: has_quota(900_000_000), "the sidecar has passed the setting on")
    member.run(f"systemctl stop metastore-sidecar; sed -i s/900000000/800000000/ {SETTINGS}")
    member.run("systemctl reload metastore-core")
    until(lambda: has_quota(800_000_000), "core has read the file")
    assert member.unit("metastore-core", "MainPID") == process

    member.run(f"kill -KILL {process}")
    until(lambda: member.unit("metastore-core", "NRestarts") == "1", "systemd has restarted core")
    member.wait_until_healthy()

    def stays_down(unit: str, code: str) -> None:
        assert member.host.attempt(f"systemctl restart {unit}").status
        assert member.unit(unit, "ExecMainStatus") == code
        throughout(RESTART_SECONDS, lambda: member.unit(unit) == "failed", f"{unit} stays down")

    add_settings(member, "METASTORE_QUOTA_BACKEND_BYTES=lots")
    for unit in UNITS:
        stays_down(unit, "64")
    member.run(f"sed -i /lots/d {SETTINGS}; rm /var/lib/metastore/member")
    stays_down("metastore-core", "65")


def test_validate_leads_to_the_settings_of_the_units(stage: Stage) -> None:
    member = installed(stage)
    assert "0 errors" in member.follow(steps.VALIDATE)
    add_settings(member, "METASTORE_QUOTA_BACKEND_BYTES=lots")
    commands = [steps.VALIDATE.text(), member.run(f"sed -n 's/^# *sudo /sudo /p' {SETTINGS}")]
    for program in UNITS:
        [printed] = re.findall(r"`(sudo systemd-run .*?)`", member.host.attempt(f"{program} validate").output)
        commands.append(printed)
    for command in commands:
        done = member.host.paste(command)
        assert done.status == 64 and '"lots"' in done.output, f"{command}: {done}"


def test_validate_agrees_with_the_sandbox(stage: Stage) -> None:
    member = started(stage)
    for parent in "/srv /opt /var/backups /home /root /run/user /tmp /var/tmp /usr/local /etc /boot".split():
        directory = f"{parent}/backups"
        member.run(f"sed -i /BACKUP_URL/d {SETTINGS}; systemctl reset-failed; systemctl restart metastore-sidecar")
        member.paste(steps.BACK_UP_TO_DIRECTORY, {"/srv/backups": directory})
        is_warned = "use a path elsewhere" in member.paste(steps.VALIDATE).output
        # The unit's own view decides, whatever the sidecar does about it.
        view = f"nsenter --mount --target={member.unit('metastore-core', 'MainPID')} --setuid=$(id -u metastore)"
        is_usable = not member.host.attempt(f"{view} touch {directory}/probe && rm {directory}/probe").status
        assert is_warned != is_usable, f"{directory}: warned {is_warned}, usable {is_usable}"
        if is_usable:
            until(lambda it=directory: member.run(f"find {it} -type f"), f"the sidecar writes to {directory}")
        else:
            assert member.run(f"find {directory} -type f") == ""


def test_backups_reach_a_directory(stage: Stage) -> None:
    member = started(stage, is_careless=True)
    member.follow(steps.BACK_UP_TO_DIRECTORY)
    member.follow(steps.RUN_COMMANDS)

    def as_the_sidecar(step: steps.Step) -> str:
        shell = f"sudo -u metastore METASTORE_ENV_FILE={SETTINGS} bash"
        return member.host.run(f"cd /; {shell} 2>&1", stdin=step.text())

    as_the_sidecar(steps.BACK_UP_NOW)
    member.run("install -d -o metastore /srv/scratch")
    as_the_sidecar(steps.VERIFY)
    member.run("etcdctl put last write; systemctl stop metastore-sidecar")
    member.follow(steps.SAVE_SNAPSHOTS)
    for file in ("snapshot", "exported"):
        assert "write" in member.run(f"metastore-core inspect /srv/{file}.db --key last --values")

    # Without the unit, the block runs until it is stopped.
    member.run(f"sed -i /BACKUP_URL/d {SETTINGS}; find /srv/backups -mindepth 1 -delete")
    member.host.put("/srv/block", steps.START_SIDECAR.text())
    member.run(f"systemd-run --uid=metastore --setenv=METASTORE_ENV_FILE={SETTINGS} bash /srv/block")
    until(lambda: member.run("metastore-core inspect file:///srv/backups --key last"), "a new backup exists")
