"""Gives Debian's etcd a certificate, and users."""

from framework.commands import command

from hosts.manual.member import Member
from hosts.manual.procedures import bootstrap_etcd, configure_etcd, with_history
from hosts.stage import Stage

# One certificate serves as the authority, and for all servers, peers and clients.
MUTUAL_TLS = """
ETCD_CERT_FILE=/var/lib/etcd/tls/server.crt
ETCD_KEY_FILE=/etc/etcd/server.key
ETCD_TRUSTED_CA_FILE=/var/lib/etcd/tls/server.crt
ETCD_PEER_CERT_FILE=/var/lib/etcd/tls/server.crt
ETCD_PEER_KEY_FILE=/etc/etcd/server.key
ETCD_PEER_TRUSTED_CA_FILE=/var/lib/etcd/tls/server.crt
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_AUTH_TOKEN=jwt,pub-key=/var/lib/etcd/tls/server.crt,priv-key=/etc/etcd/server.key,sign-method=RS256
"""
TLS = """
ETCD_LISTEN_CLIENT_URLS=https://127.0.0.1:2379
ETCD_ADVERTISE_CLIENT_URLS=https://127.0.0.1:2379
ETCD_CERT_FILE=/var/lib/etcd/tls/server.crt
ETCD_KEY_FILE=/etc/etcd/server.key
"""
ROOT_LOGIN = {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": "secret"}


def serve_tls(stage: Stage, member: Member, settings: str = TLS) -> None:
    """A purge deletes the certificate, and only the user etcd can read the key."""
    keys = stage.network.directory / "keys"
    if not keys.exists():
        keys.mkdir()
        names = "IP:127.0.0.1,DNS:host-a,DNS:host-b,DNS:host-c"
        request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=etcd -addext subjectAltName={names}".split()
        command("openssl", *request, "-keyout", keys / "server.key", "-out", keys / "server.crt")
    member.host.copy(keys, "/root")
    member.run("install -D -o etcd -m 644 -t /var/lib/etcd/tls keys/server.crt")
    member.run("install -D -o etcd -m 600 -t /etc/etcd keys/server.key")
    configure_etcd(member, settings)
    member.exports |= {"ETCDCTL_ENDPOINTS": "https://127.0.0.1:2379", "ETCDCTL_CACERT": "/root/keys/server.crt"}


def secure_with_a_lease(stage: Stage, members: list[Member]) -> str:
    """Creates etcd again, with mutual TLS and the user of ROOT_LOGIN. Returns the lease of the key `leased`."""
    for member in members:
        member.scheme = "https"
        serve_tls(stage, member, MUTUAL_TLS)
        member.exports |= {"ETCDCTL_CERT": "/root/keys/server.crt", "ETCDCTL_KEY": "/root/keys/server.key"}
    bootstrap_etcd(members)
    with_history(members)
    lease = members[0].run("etcdctl lease grant 9000").split()[1]
    members[0].run(f"etcdctl put leased value --lease={lease}; etcdctl compact --physical 2")
    members[0].run("etcdctl user add root:secret; etcdctl user grant-role root root; etcdctl auth enable")
    return lease
