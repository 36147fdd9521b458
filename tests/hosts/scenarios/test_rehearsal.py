"""The rehearsal tests what will run, and what has worked with etcd works afterwards."""

import base64

import pytest
from framework.waiting import until

from hosts.manual import moves, procedures
from hosts.manual.faults import DROP_IN_FILE, PURGE_SCRIPT
from hosts.manual.member import Member
from hosts.manual.migration import EXPORT
from hosts.manual.moves import TO_ETCD, TO_ETCDS_UNIT, TO_OWN_UNITS, move, operator
from hosts.manual.procedures import ETCD_DIR, SETTINGS, debian_etcd, expect, unpackaged_etcd, write
from hosts.stage import OFFERED, Stage

pytestmark = pytest.mark.extended

DROP_INS = "/etc/systemd/system/etcd.service.d"
OVERRIDE = "[Service]\nExecStart=\nExecStart=/usr/bin/etcd \\\n  --max-txn-ops=500 --initial-cluster-token=%p\n"
NGINX = """load_module /usr/lib/nginx/modules/ngx_stream_module.so;
events {}
"""
HAPROXY = "listen peers\n  mode {}\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n"
HAPROXY += "  bind :2380\n  server own 127.0.0.1:12380\n"
# The unit, its file, and its configurations for HTTP/1.1 and for TCP.
PROXIES = [
    (
        "nginx",
        "/etc/nginx/nginx.conf",
        NGINX
        + "http { server { listen 2380; location / { proxy_pass http://127.0.0.1:12380; proxy_buffering off; } } }",
        NGINX + "stream { server { listen 2380; proxy_pass 127.0.0.1:12380; } }",
    ),
    ("haproxy", "/etc/haproxy/haproxy.cfg", HAPROXY.format("http"), HAPROXY.format("tcp")),
]


def put_drop_in(member: Member, name: str, text: str) -> None:
    member.host.put(f"{DROP_INS}/{name}", text)
    member.run("systemctl daemon-reload")


def test_no_drop_in_of_the_operator_outranks_those_of_the_move(stage: Stage) -> None:
    [member] = members = unpackaged_etcd(stage)
    hands = operator(members)
    before = member.contents()
    put_drop_in(member, "override.conf", OVERRIDE)
    put_drop_in(member, "zz.conf", "[Unit]\nConditionPathExists=\n")
    member.run("systemctl restart etcd")
    problems = hands.is_refused(member.host, TO_ETCDS_UNIT.prepare, "rename it to 10-override.conf")
    assert "rename it to 10-zz.conf" in problems, problems
    member.run(f"cd {DROP_INS}; mv override.conf 10-override.conf; mv zz.conf 10-zz.conf; systemctl daemon-reload")

    member.run(TO_ETCDS_UNIT.prepare + TO_ETCDS_UNIT.stop + TO_ETCDS_UNIT.convert)
    put_drop_in(member, "override.conf", OVERRIDE)
    done = member.host.paste(TO_ETCDS_UNIT.start)
    assert done.status == 1 and "would run /usr/bin/etcd instead of metastore" in done.errors, done
    assert member.unit("etcd") == "inactive"
    member.run(f"rm {DROP_INS}/override.conf; systemctl daemon-reload; {TO_ETCDS_UNIT.start}")
    expect(members, procedures.IN_PLACE, before)
    assert "--max-txn-ops=500" in member.run(f"cat {DROP_IN_FILE}")

    # Only core gets the new directory.
    member.run(f"systemctl stop etcd; cp -a {ETCD_DIR} /srv/moved")
    moved = "Environment=ETCD_DATA_DIR=/srv/moved"
    member.run(f"sed -i 's|=500|=600|' {DROP_IN_FILE}; echo {moved} >>{DROP_IN_FILE}")
    member.run("systemctl daemon-reload; systemctl start etcd")
    write(members, "b")
    hands.is_refused(member.host, TO_ETCD.prepare, f"in {ETCD_DIR}, but core runs the member host-a in /srv/moved")
    put_drop_in(member, "10-override.conf", OVERRIDE + moved)
    assert "lacks the current value of --max-txn-ops\n" in move(members, TO_ETCD)


def test_variables_may_have_any_characters_and_are_not_printed(stage: Stage) -> None:
    [member] = members = unpackaged_etcd(stage)
    variables = r"""[Service]
Environment=ETCD_INITIAL_CLUSTER_TOKEN=a$b "OTHER=hunter2 ${x} $$ `y` %%h \\ \" ' ; # ä \t\a\n"
Environment=ETCD_QUOTA_BACKEND_BYTES=lots
UnsetEnvironment=ETCD_QUOTA_BACKEND_BYTES
"""
    put_drop_in(member, "variables.conf", variables)
    member.run("systemctl restart etcd")
    for blocks in (TO_ETCDS_UNIT, TO_ETCD, TO_OWN_UNITS, TO_ETCD):
        member.run(f"rm -f {EXPORT}")
        contents = member.contents()
        printed = member.run(f"exec 2>&1\n{blocks.prepare}{blocks.stop}{blocks.convert}{blocks.start}")
        assert "hunter2" not in printed and "a$b" not in printed, printed
        expect(members, moves.SERVERS[blocks], contents)
    assert "TOKEN='a$b'" in member.run(f"cat {SETTINGS}")
    assert "hunter2" not in member.run("journalctl")

    member.run(f"sed -i /TOKEN=/d {SETTINGS}")
    put_drop_in(member, "variables.conf", "[Service]\n" + r"""Environment="ETCD_INITIAL_CLUSTER_TOKEN=it's$b\\" """)
    move(members, TO_OWN_UNITS)
    assert r"""TOKEN="it's\$b\\" """.strip() in member.run(f"cat {SETTINGS}")


def test_metastore_does_not_move_into_a_directory_that_a_purge_deletes(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    hands = operator(members)
    before = member.contents()
    hands.is_refused(member.host, TO_ETCDS_UNIT.prepare, "`metastore-migrate move-in prepare` without --in-place")

    # Such a host that has moved all the same can go back in both ways.
    def move_in() -> None:
        member.run(PURGE_SCRIPT.begin)
        move(members, TO_ETCDS_UNIT)
        member.run(PURGE_SCRIPT.end)
        write(members, "b")

    move_in()
    moves.undo(members, before)
    move_in()
    move(members, TO_ETCD)


def test_a_password_of_88_characters_works_after_the_move(stage: Stage) -> None:
    [member] = members = debian_etcd(stage)
    password = base64.b64encode(bytes(range(64))).decode()
    member.run(f"etcdctl user add root:{password}; etcdctl user grant-role root root; etcdctl auth enable")
    member.exports |= {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": password}
    member.host.put("/root/password", f"{password}\n")
    member.run("metastore-core restore http://localhost:2379 --user root --password-file password --data-dir copy")
    move(members, TO_OWN_UNITS)
    assert "invalid user ID or password" in member.run(f"! ETCDCTL_PASSWORD={password[:71]} etcdctl get a 2>&1")


def test_the_rehearsal_finds_an_http_proxy_between_members(stage: Stage) -> None:
    packages = ("nginx", "libnginx-mod-stream", "haproxy")
    first, *_others = members = debian_etcd(stage, 3, offered=(*OFFERED, *packages))
    hands = operator(members)
    before = first.contents()
    first.run(f"apt-get install {' '.join(packages)}; systemctl disable --now nginx haproxy")
    procedures.configure_etcd(first, "ETCD_LISTEN_PEER_URLS=http://127.0.0.1:12380\nHTTPS_PROXY=http://localhost:1\n")
    first.run("systemctl restart --no-block etcd")
    until(lambda: first.run("ss -Hltn 'sport = 12380'"), "etcd has left the port to the proxy")

    def run_proxy(unit: str, file: str, configuration: str) -> None:
        first.host.put(file, configuration)
        first.run(f"systemctl stop nginx haproxy; systemctl start {unit}")

    for unit, file, for_http, for_tcp in PROXIES:
        run_proxy(unit, file, for_http)
        for member in members:
            member.wait_until_healthy()
            done = member.host.paste(TO_OWN_UNITS.prepare)
            assert done.status == 1 and "an HTTP proxy responds at http://host-a:2380," in done.errors, done
        run_proxy(unit, file, for_tcp)
        first.wait_until_healthy()
        assert "HTTPS_PROXY: metastore connects to the other members directly" in hands.run(TO_OWN_UNITS.prepare)

    # The proxy accepts connections for the stopped member too.
    ordered = [it.host for it in members]
    assumption = " --assume-stopped host-a"
    hands.run(TO_OWN_UNITS.stop.strip() + assumption, *ordered)
    hands.run(TO_OWN_UNITS.convert.strip() + assumption, ordered[1])
    hands.run(TO_OWN_UNITS.start.strip() + assumption, ordered[1], ordered[0], ordered[2])
    expect(members, procedures.OWN_UNITS, before)

    for unit, file, for_http, _for_tcp in PROXIES:
        run_proxy(unit, file, for_http)
        members[1].run("systemctl restart metastore-core")
        log = f"journalctl _PID={members[1].unit('metastore-core', 'MainPID')}"
        until(lambda it=log: "must pass TCP or gRPC" in members[1].run(it), f"core blames {unit}")
