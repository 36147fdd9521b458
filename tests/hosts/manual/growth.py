"""A single member to which hosts are added after its move."""

import json

from framework.waiting import until

from hosts.manual.member import Member
from hosts.manual.procedures import SETTINGS, configure_etcd, debian_etcd, installed, with_history
from hosts.stage import Stage


def growing_etcd(stage: Stage) -> list[Member]:
    [first] = members = debian_etcd(stage)
    # It listens only on its network address.
    first.exports["ETCDCTL_ENDPOINTS"] = f"http://{first.host.address}:2379"
    first.run("systemctl stop etcd; rm -r /var/lib/etcd/default")
    urls = {"CLIENT": f"http://{first.host.address}:2379", "PEER": f"http://{first.host.address}:2380"}
    configure_etcd(first, "".join(f"ETCD_LISTEN_{kind}_URLS={url}\n" for kind, url in urls.items()))
    configure_etcd(first, f"ETCD_ADVERTISE_CLIENT_URLS={urls['CLIENT']}\n")
    configure_etcd(first, f"ETCD_INITIAL_ADVERTISE_PEER_URLS={urls['PEER']}\n")
    first.run("systemctl start etcd")
    return with_history(members)


def add_member(stage: Stage, first: Member) -> Member:
    new = installed(stage)
    url = f"http://{new.host.name}:2380"
    adding = f"etcdctl member add {new.host.name} --learner --peer-urls={url} --write-out=json"
    added = json.loads(until(lambda: first.run(adding), "the member is added"))
    names = ",".join(f"{it.get('name', new.host.name)}={it['peerURLs'][0]}" for it in added["members"])
    settings = {"NAME": new.host.name, "INITIAL_CLUSTER": names, "INITIAL_CLUSTER_STATE": "existing"}
    new.host.run(f"cat >>{SETTINGS}", stdin="".join(f"METASTORE_{name}={it}\n" for name, it in settings.items()))
    new.run("systemctl enable --now metastore-core")
    first.host.attempt(f"etcdctl --endpoints={first.host.address}:2379 member promote {added['member']['ID']:x}")
    until(lambda: "true\n" not in first.run("etcdctl member list"), "the new member votes")
    return new
