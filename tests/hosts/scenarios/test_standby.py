"""The move without an outage from Debian's etcd to another host, and back without the new writes (no-outage.md)."""

import re

import pytest
from framework.pages import filled
from framework.waiting import until

from hosts.manual import procedures, steps
from hosts.manual.procedures import SETTINGS, installed
from hosts.stage import Stage

pytestmark = pytest.mark.extended

OLD = "http://old-a:2379,http://old-b:2379,http://old-c:2379"


def test_a_standby_takes_over_from_three_members(stage: Stage) -> None:
    old = procedures.debian_etcd(stage, 3)
    new = installed(stage)
    urls = ",".join(f"http://{it.host.name}:2379" for it in old)
    new.host.run(f"cat >>{SETTINGS}", stdin=filled(steps.FOLLOW_SETTINGS.text(), {OLD: urls}))
    new.run("systemctl enable --now metastore-core metastore-sidecar")
    new.wait_until_healthy()
    new.run("etcdctl put b forwarded")
    before = old[0].contents()

    def cluster_id() -> list[str]:
        checked = new.paste(steps.CHECK_TAKE_OVER)
        assert checked.status == 0, checked
        return re.findall(r"--cluster-id (\w+)", checked.output)

    [found] = until(cluster_id, "the check passes")
    new.is_careless = True
    new.exports["METASTORE_ENV_FILE"] = SETTINGS
    new.follow(steps.TAKE_OVER, {"ID": found})
    procedures.expect([new], procedures.OWN_UNITS, before)
    procedures.write([new], "c")
    for member in old:
        member.run("metastore-migrate retire-etcd")
    assert new.run("ls /var/backups/etcd")

    new.run("systemctl disable --now metastore-sidecar metastore-core")
    # The take-over has removed the others, and they say so when they stop.
    [last] = [it for it in old if "permanently removed" not in it.run("journalctl --unit=etcd")][-1:]
    procedures.configure_etcd(last, "ETCD_FORCE_NEW_CLUSTER=true\n")
    last.run("rm /etc/systemd/system/etcd.service.d/retired.conf; systemctl daemon-reload; systemctl start etcd")
    last.follow(steps.DISARM, {"old-a": last.host.name})
    procedures.expect([last], procedures.ETCD, before)
    procedures.write([last], "d")
