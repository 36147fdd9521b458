"""The pages' procedures for one member or several. Each checks that the data and the hash stay the same."""

import concurrent.futures
import contextlib
from collections.abc import Iterator, Sequence

from framework.pages import filled
from framework.waiting import until

from hosts.manual import steps
from hosts.manual.faults import DROP_IN_FILE, PURGE_SCRIPT
from hosts.manual.member import Member
from hosts.manual.steps import Step
from hosts.stage import Stage

SETTINGS = "/etc/default/metastore"
UNITS = ("metastore-core", "metastore-sidecar")
ETCD = "etcd.service runs etcd"
IN_PLACE = "etcd.service runs metastore-core"
OWN_UNITS = "metastore-core.service runs metastore-core"
OWN_DIR = "/var/lib/metastore"
ETCD_DIR = "/var/lib/etcd/default"
Members = Sequence[Member]


def listed(members: Members) -> str:
    """Debian names a member after its host."""
    if len(members) == 1:
        return f"{members[0].host.name}=http://localhost:2380"
    return ",".join(f"{it.host.name}={it.scheme}://{it.host.name}:2380" for it in members)


def cluster_settings(member: Member, members: Members) -> str:
    return f"""
ETCD_INITIAL_CLUSTER="{listed(members)}"
ETCD_INITIAL_ADVERTISE_PEER_URLS="{member.scheme}://{member.host.name}:2380"
ETCD_LISTEN_PEER_URLS="{member.scheme}://0.0.0.0:2380"
ETCD_LISTEN_CLIENT_URLS="{member.scheme}://0.0.0.0:2379"
ETCD_ADVERTISE_CLIENT_URLS="{member.scheme}://{member.host.name}:2379"
# The machine may be busy.
ETCD_HEARTBEAT_INTERVAL=300
ETCD_ELECTION_TIMEOUT=3000
"""


def configure_etcd(member: Member, settings: str) -> None:
    member.host.run("cat >>/etc/default/etcd", stdin=settings)


def installed(stage: Stage, is_careless: bool = False) -> Member:
    member = Member.downloaded(stage, is_careless)
    member.run("apt-get install etcd-client")
    member.follow(steps.INSTALL_DEB)
    assert [member.unit(it) for it in UNITS] == ["inactive"] * 2, "an installation starts nothing"
    return member


def add_settings(member: Member, *lines: str) -> None:
    member.host.run(f"cat >>{SETTINGS}", stdin="".join(f"{it}\n" for it in lines))


def new_cluster(stage: Stage, is_careless: bool = False) -> list[Member]:
    """Three hosts on which metastore has bootstrapped a cluster."""
    members = [installed(stage, is_careless and number == 0) for number in range(3)]
    for member, name in zip(members, "abc", strict=True):
        own = {"NAME=a": f"NAME={name}", "host-a:2379": f"host-{name}:2379"}
        add_settings(member, *filled(steps.CLUSTER_SETTINGS.text(), own).splitlines())
        member.follow(steps.BOOTSTRAP)
    for member in members:
        member.wait_until_healthy()
    return members


def debian_etcd(stage: Stage, count: int = 1, is_careless: bool = False, **options: object) -> list[Member]:
    """Hosts on which Debian's etcd runs with some history, and metastore's package is installed."""
    members = [Member.downloaded(stage, is_careless and number == 0, **options) for number in range(count)]
    together(members, steps.INSTALL_ETCD)
    together(members, steps.INSTALL_DEB)
    if count > 1:
        bootstrap_etcd(members)
    return with_history(members)


def unpackaged_etcd(stage: Stage, count: int = 1, **options: object) -> list[Member]:
    """Like `debian_etcd`, but no purge deletes the data, so metastore may move into etcd's unit."""
    members = debian_etcd(stage, count, **options)
    for member in members:
        member.run(PURGE_SCRIPT.begin)
    return members


def bootstrap_etcd(members: Members) -> None:
    for member in members:
        member.run("systemctl stop etcd; rm -r /var/lib/etcd/default")
    for member in members:
        configure_etcd(member, cluster_settings(member, members))
        member.run("systemctl start --no-block etcd")


def with_history(members: list[Member]) -> list[Member]:
    for member in members:
        member.wait_until_healthy()
    members[0].run("etcdctl put a old; etcdctl put a 'written in etcd'; etcdctl put gone 1; etcdctl del gone")
    return members


def together(members: Members, step: Step) -> list[str]:
    """One terminal for each host. A careless reader's is among them, so the others may wait for it."""
    with concurrent.futures.ThreadPoolExecutor() as pool:
        return list(pool.map(lambda it: it.follow(step), members))


def leader_last(members: Members) -> list[Member]:
    return sorted(members, key=Member.is_leader)


def write(members: Members, key: str) -> None:
    members[-1].run(f"etcdctl put {key} '{members[-1].server()}'")


def expect(members: Members, server: str, contents: str) -> None:
    for member in members:
        member.wait_until_healthy()
        assert member.server() == server, f"on {member.host.name}, {member.server()}"
        assert member.contents() == contents, f"{member.host.name} has {member.contents()}, not {contents}"
    assert members[0].run("etcdctl get a --rev=2") == "a\nold\n", "the history is kept"
    until(lambda: members[0].run("etcdctl member list").count(", false\n") == len(members), "all members vote")
    assert len({it.status()["header"]["cluster_id"] for it in members}) == 1


def stop_by_hand(member: Member) -> None:
    """Steps 4 and 5 of "Replace etcd in a cluster". A drop-in then makes etcd's unit run core."""
    member.run(f"systemctl stop etcd; mv -T {ETCD_DIR}/member {ETCD_DIR}/member.old")
    member.host.put(DROP_IN_FILE, steps.WRITTEN_DROP_IN.text())
    member.run("systemctl daemon-reload")


def convert_and_start_by_hand(members: Members, leader: Member) -> None:
    """Steps 6 and 7 of "Replace etcd in a cluster"."""
    leader.run(f"metastore-core restore {ETCD_DIR}/member.old --data-dir {ETCD_DIR} --bump-revision 0")
    leader.run(f"chown -R etcd: {ETCD_DIR}")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda it: it.run("systemctl start etcd"), members))


def replace_by_hand(members: Members) -> None:
    """Leaves core in etcd's unit, without a record of metastore-migrate."""
    contents = members[0].contents()
    before = members[0].hash()
    ordered = leader_last(members)
    for member in ordered:
        stop_by_hand(member)
    convert_and_start_by_hand(members, ordered[-1])
    expect(members, IN_PLACE, contents)
    assert [it.hash() for it in members] == [before] * len(members)


@contextlib.contextmanager
def purging(members: Members) -> Iterator[None]:
    """Afterwards etcd must be gone, and the same processes of core must serve the same data."""
    contents = members[0].contents()
    processes = [it.unit("metastore-core", "MainPID") for it in members]
    yield
    for member in members:
        member.run("test ! -e /var/lib/etcd; test ! -e /usr/bin/etcd")
    expect(members, OWN_UNITS, contents)
    assert [it.unit("metastore-core", "MainPID") for it in members] == processes


def reboot(members: Members) -> None:
    """The same unit must serve the same data afterwards."""
    server = members[0].server()
    contents = members[0].contents()
    for member in members:
        member.host.reboot()
    expect(members, server, contents)
