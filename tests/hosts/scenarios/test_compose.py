"""The image in place of etcd's under Docker Compose, and back (compose.md)."""

import os

import pytest
from framework import tools
from framework.commands import Failed, command
from framework.machine import ROOT, Unavailable
from framework.waiting import until

from hosts.manual import steps
from hosts.manual.member import Member, hashes
from hosts.stage import BUILD_SECONDS, Stage

pytestmark = pytest.mark.extended

COMPOSE = "docker-compose=5.5.1"
ETCD_IMAGE = "etcd:test"
FILE = """services:
  etcd:
    image: {image}
    command: [etcd, --name, a, --data-dir, {data}, --initial-advertise-peer-urls, "http://etcd:2380",
      --initial-cluster, "a=http://etcd:2380", --listen-peer-urls, "http://0.0.0.0:2380"]
    volumes: ["etcd-data:/etcd-data"]
volumes:
  etcd-data:
"""
# The host reaches no registry, so the images of etcd and busybox consist of their programs.
IMAGES = f"""
mkdir -p etcd/usr/local/bin busybox/bin
cp /opt/etcd/etcd /opt/etcd/etcd?tl etcd/usr/local/bin
tar -cC etcd . | docker import - {ETCD_IMAGE}
cp /bin/busybox busybox/bin
chroot busybox /bin/busybox --install /bin
tar -cC busybox . | docker import - busybox
docker load --input /opt/images/etcd.tar
docker tag localhost/metastore-etcd:test {steps.IMAGE}
"""


def with_docker(stage: Stage) -> Member:
    try:
        compose = tools.installed_by(".ci/conda", COMPOSE)
    except Failed as error:
        raise Unavailable(f"Compose comes from conda-forge: {error}") from error
    etcd_tools = tools.built("etcd")
    archives = stage.network.directory / "images"
    archives.mkdir()
    variables = os.environ | {"ETCD_TOOLS": str(etcd_tools), "ARCHIVES": str(archives)}
    command(ROOT / "tests/framework/images/build", stage.programs.directory, variables=variables, timeout=BUILD_SECONDS)
    shared = {"/opt/compose": compose, "/opt/etcd": etcd_tools, "/opt/images": archives}
    # Debian 13 has the client in a package of its own.
    packages = ["docker.io", "busybox-static", *(["docker-cli"] if stage.release != "bookworm" else [])]
    host = stage.host(packages, shared=shared, plain=["/var/lib/docker", "/var/lib/containerd"])
    host.put("/etc/docker/daemon.json", '{"iptables": false, "ip6tables": false}')
    host.run("systemctl reset-failed; systemctl restart docker")
    host.run(
        "mkdir -p .docker/cli-plugins; ln -s $(find /opt/compose -type f -name docker-compose) .docker/cli-plugins"
    )
    host.run(IMAGES)
    return Member(host, is_careless=True)


def test_compose_moves_in_and_goes_back(stage: Stage) -> None:
    member = with_docker(stage)

    def use(image: str, data: str = "/etcd-data") -> None:
        member.host.put("/root/compose.yaml", FILE.format(image=image, data=data))

    def etcdctl(words: str) -> str:
        return member.run(f"docker compose exec etcd etcdctl {words}")

    def state() -> tuple[str, list[str]]:
        until(lambda: etcdctl("endpoint health 2>&1"), "the container serves")
        return etcdctl("get --prefix ''") + etcdctl("get a --rev=2"), hashes(etcdctl("endpoint hashkv"))

    def move(step: steps.Step, image: str) -> None:
        before = state()
        # The file still names the other image.
        member.is_refused(step)
        use(image, data="/etcd-data/other")
        member.is_refused(step)
        member.is_refused(step, {"/etcd-data": "/etcd-data/other"})
        use(image)
        member.follow(step)
        assert state() == before
        assert member.run("docker compose ps --format '{{.Image}}'") == f"{image}\n"

    use(steps.IMAGE)
    # There is no container and no volume yet.
    member.is_refused(steps.COMPOSE_IN)
    use(ETCD_IMAGE)
    member.run("docker compose up --detach")
    until(lambda: etcdctl("put a old"), "etcd serves")
    etcdctl("put a 'written in etcd'")

    peer = etcdctl("member add b --learner --peer-urls=http://b:2380").split()[1]
    use(steps.IMAGE)
    member.is_refused(steps.COMPOSE_IN)
    etcdctl(f"member remove {peer}")
    use(ETCD_IMAGE)

    move(steps.COMPOSE_IN, steps.IMAGE)
    etcdctl("put b 'written in metastore'")
    move(steps.COMPOSE_BACK, ETCD_IMAGE)
    assert ", a, http://etcd:2380, " in etcdctl("member list")
    etcdctl("put c 'written between the migrations'")
    move(steps.COMPOSE_IN, steps.IMAGE)
