"""The programs on other platforms, under qemu-user: the oldest glibc, the oldest x86-64 processors, and arm64.

The emulator runs the other architecture's instructions, but with this machine's kernel, pages and memory ordering.
The tests use the packages that `make dist` has compiled for both architectures, in METASTORE_PACKAGES_DIR or else in
target/dist. Each architecture restores the other's backup, a cluster of both ends with equal hashes, and the suites
`compat` and `formats` run on arm64.
"""

import contextlib
import json
import os
import platform
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest
from framework import tools
from framework.core import Core
from framework.machine import ROOT
from framework.ports import free_port

from packages.emulation import check_serving, emulated, emulator
from packages.packing import already_packed
from packages.serving import NAMES, VERSION, Store, run, until

pytestmark = pytest.mark.extended

# An ARMv8.0 processor has none of the later instructions for atomics.
OLDEST_ARM = "cortex-a53"
PUTS = 300


@pytest.fixture(scope="module")
def unpacked():
    """The directory with the programs of each architecture."""
    assert platform.machine() == "x86_64", "this test requires an amd64 machine"
    dist = already_packed() or ROOT / "target/dist"
    with tempfile.TemporaryDirectory(prefix="platforms-") as directory:
        yield {arch: unpack(dist, arch, Path(directory)) for arch in ("amd64", "arm64")}


@pytest.fixture
def runnable(unpacked, work):
    """The same, but with scripts that run the programs of arm64 in the emulator."""
    words = [*emulator("arm64"), "-cpu", OLDEST_ARM]
    return unpacked | {"arm64": emulated(unpacked["arm64"], words, work / "emulated")}


@pytest.mark.parametrize(("arch", "processor"), [("amd64", "qemu64"), ("amd64", "Opteron_G1"), ("arm64", OLDEST_ARM)])
def test_the_programs_serve_with_the_oldest_glibc(arch, processor, unpacked, work):
    check_serving(unpacked[arch], [*emulator(arch), "-cpu", processor], work)


def unpack(dist: Path, arch: str, work: Path) -> Path:
    base = f"metastore-{VERSION}-linux-{arch}"
    run("sha256sum", "--check", f"{base}.sha256", directory=dist)
    assert run("dpkg-deb", "--field", dist / f"metastore_{VERSION}_{arch}.deb", "Architecture") == f"{arch}\n"
    run("tar", "-xf", dist / f"{base}.tar.gz", "-C", work)
    return work / base / "bin"


class Client:
    def __init__(self, url: str) -> None:
        self.words = [tools.built("etcd") / "etcdctl", f"--endpoints={url}"]

    def __call__(self, *words: object) -> dict | list:
        return json.loads(run(*self.words, "--command-timeout=60s", "--write-out=json", *words))

    def write(self, prefix: str) -> int:
        """Writes values that compress and others, with a lease, and deletes some. Returns the last revision."""
        lease = f"--lease={self('lease', 'grant', 3600)['ID']:x}"
        for number in range(PUTS):
            value = os.urandom(number * 50).hex() if number % 2 else "pod" * number * 50
            self("put", f"{prefix}/{number % (PUTS // 2)}", f"={value}", *([lease] if number % 5 == 0 else []))
        return self("del", "--prefix", f"{prefix}/1")["header"]["revision"]

    def status(self) -> dict:
        return self("endpoint", "status")[0]["Status"]

    def contents(self, revision: int) -> tuple[int, list]:
        """The hash of the history, and the keys."""
        until(lambda: self.status()["header"]["revision"] >= revision, lambda: f"revision {revision} is missing")
        hashed = self("endpoint", "hashkv", f"--rev={revision}")[0]["HashKV"]["hash"]
        return hashed, self("get", "--prefix", "", "--consistency=s", f"--rev={revision}")["kvs"]


@pytest.mark.parametrize(("writer", "reader"), [("amd64", "arm64"), ("arm64", "amd64")])
def test_an_architecture_restores_a_backup_of_the_other(writer, reader, runnable, work):
    source = runnable[writer]
    target = runnable[reader]
    url = f"file://{work}/backups"
    store = Store(work / "source", work / "data")
    store.settings.write_text(f"{store.settings.read_text()}METASTORE_BACKUP_URL={url}\n")
    # The programs refuse the variables of the build and of the tests.
    sidecar = ["env", "-i", f"METASTORE_ENV_FILE={store.settings}", source / "metastore-sidecar"]
    with store.running([[str(source / name)] for name in NAMES]):
        client = Client(store.client)
        client.write("in-the-files")
        run(*sidecar, "backup")
        revision = client.write("in-the-log")
        expected = client.contents(revision)

        def is_stored() -> bool:
            return f" to {revision})" in run(*sidecar, "backups")

        until(is_stored, lambda: f"the log up to revision {revision} is not stored")

    run("env", "-i", target / "metastore-core", "restore", url, "--bump-revision=0", f"--data-dir={work}/restored/data")
    with Core(target / "metastore-core", work / "restored") as core:
        assert Client(core.url).contents(revision) == expected, "the data differs"


def test_a_cluster_of_both_architectures_has_equal_hashes(runnable, work):
    """Each member leads once while clients write. Then the second loses its data, and joins again."""
    programs = [runnable[arch] for arch in ("amd64", "arm64", "amd64")]
    names = [f"member-{number}" for number in range(len(programs))]
    peers = ",".join(f"{name}=http://127.0.0.1:{free_port()}" for name in names)
    members = [
        Core(it / "metastore-core", work / name, variables={"METASTORE_NAME": name, "METASTORE_INITIAL_CLUSTER": peers})
        for it, name in zip(programs, names, strict=True)
    ]
    with contextlib.ExitStack() as stack:
        for member in members:
            stack.callback(member.stop)
            member.start()
        for member in members:
            member.wait_until_ready()
        clients = [Client(member.url) for member in members]
        everyone = Client(",".join(member.url for member in members))
        for name, client in zip(names, clients, strict=True):
            member_id = client.status()["header"]["member_id"]
            run(*everyone.words, "--command-timeout=60s", "move-leader", f"{member_id:x}")
            until(lambda: client.status()["leader"] == member_id, lambda: f"{name} does not lead")  # noqa: B023
            revision = everyone.write(name)

        def check_equal(when: str) -> None:
            contents = [client.contents(revision) for client in clients]
            assert all(it == contents[0] for it in contents), f"{when}, the hashes are {[it[0] for it in contents]}"

        check_equal("after each member has led")
        members[1].stop()
        shutil.rmtree(work / names[1] / "data")
        members[1].start()
        members[1].wait_until_ready()
        check_equal("after the arm64 member has lost its data")


@pytest.mark.parametrize("suite", ["compat", "formats"])
def test_a_rust_suite_passes_on_arm64(suite, runnable):
    programs = runnable["arm64"]
    variables = {f"METASTORE_{part.upper()}_BIN": str(programs / f"metastore-{part}") for part in ("core", "sidecar")}
    words = ["cargo", "test", "--workspace", "--locked", "--test", suite]
    subprocess.run(words, cwd=ROOT, env=os.environ | variables, check=True)
