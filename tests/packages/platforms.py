"""The programs on other platforms, under qemu-user: the oldest glibc, the oldest x86-64 processors, and arm64.

The emulator runs the other architecture's instructions, but with this machine's kernel, pages and memory ordering.
"""

import contextlib
import json
import os
import platform
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from serving import NAMES, ROOT, VERSION, Store, run, skip, until

sys.path.insert(0, str(ROOT / "tests"))
from framework.core import Core  # noqa: E402
from framework.ports import free_port  # noqa: E402

CHECK_PORTABLE = ROOT / ".ci/dist/check-portable"
# Threads need symbols that glibc 2.34 has given a new version.
PROBE = "fn main() { std::thread::spawn(|| ()).join().unwrap() }\n"
PUTS = 300


def with_toolchain(arch: str, script: str, *words: object, environment: dict[str, str] | None = None) -> str:
    prelude = '. "$0/.ci/dist/toolchain" && use_compilers && '
    return run("bash", "-c", prelude + script, ROOT, *words, environment={"ARCH": arch} | (environment or {}))


def emulator(arch: str) -> list[str]:
    """The command that runs a program with the oldest supported glibc."""
    words = with_toolchain(arch, 'printf "%s\\n" "${emulator[@]}"').splitlines()
    run(ROOT / ".ci/need", words[0])
    return words


def emulated(programs: Path, words: list[str], directory: Path) -> Path:
    """Writes a script for each program, which runs it in the emulator. Returns their directory."""
    directory.mkdir(parents=True)
    for name in NAMES:
        (directory / name).write_text(f'#!/bin/sh\nexec {shlex.join([*words, str(programs / name)])} "$@"\n')
        (directory / name).chmod(0o755)
    return directory


def check_serving(programs: Path, words: list[str], work: Path, what: str) -> None:
    scripts = emulated(programs, words, work / "bin")
    store = Store(work / "store", work / "data")
    commands = [[str(scripts / name)] for name in NAMES]
    with store.running(commands):
        store.check_serving()
    # The stop has flushed the put, so this start reads RocksDB's files and their checksums.
    with store.running(commands):
        assert store.get() == "hello"
    print(f"{what}: serves a put, and has it after a restart", flush=True)


def check_the_build(programs: Path, work: Path) -> None:
    """What CI can check without a release build."""
    work.mkdir()
    if platform.machine() == "x86_64":
        run(ROOT / ".ci/need", "qemu-x86_64-static")
        check_serving(programs, ["qemu-x86_64-static", "-cpu", "qemu64"], work / "qemu64", "without SSE4.2")
    if not any(map(shutil.which, ("micromamba", "conda"))):
        skip("toolchain", "the compilers of the packages require micromamba or conda")
        return

    # The manual of 0.2.0 exported such a flag.
    flags = "-Ctarget-cpu=x86-64-v2"
    exported = {"RUSTFLAGS": flags, "CARGO_ENCODED_RUSTFLAGS": flags, "TARGET_CXXFLAGS": "-march=x86-64-v2"}
    assert "x86-64-v2" not in with_toolchain(platform.machine(), "env", environment=exported)

    (work / "probe.rs").write_text(PROBE)
    linker = f"CARGO_TARGET_{platform.machine().upper()}_UNKNOWN_LINUX_GNU_LINKER"
    for name, variable in [("portable", linker), ("rpath", "CC")]:
        with_toolchain(platform.machine(), f'rustc -C "linker=${variable}" "$@"', work / "probe.rs", "-o", work / name)
    run(CHECK_PORTABLE, work / "portable")
    run(work / "portable")
    for program, reason in [(work / "rpath", "a directory of this machine"), (programs / NAMES[0], "needs GLIBC_2.")]:
        refused = subprocess.run([CHECK_PORTABLE, work / "portable", program], capture_output=True, text=True)
        assert refused.returncode != 0 and f"{program} " in refused.stderr and reason in refused.stderr, refused
    print("make dist: its linker makes portable programs, and it refuses a newer glibc and an RPATH")


def check(dist: Path, work: Path) -> None:
    """Both architectures' archives, as `make dist` has compiled them."""
    assert platform.machine() == "x86_64", "this test requires an amd64 machine"
    amd64 = unpack(dist, "amd64", work)
    arm64 = unpack(dist, "arm64", work)
    for processor in ("qemu64", "Opteron_G1"):
        words = [*emulator("amd64"), "-cpu", processor]
        check_serving(amd64, words, work / processor, f"amd64 with glibc 2.28 on {processor}")
    # An ARMv8.0 processor has none of the later instructions for atomics.
    oldest = [*emulator("arm64"), "-cpu", "cortex-a53"]
    check_serving(arm64, oldest, work / "cortex-a53", "arm64 with glibc 2.28 on cortex-a53")

    arm64 = emulated(arm64, oldest, work / "emulated")
    check_restore(amd64, arm64, work / "restore-on-arm64", "arm64 restores a backup of amd64")
    check_restore(arm64, amd64, work / "restore-on-amd64", "amd64 restores a backup of arm64")
    check_cluster([amd64, arm64, amd64], work / "cluster")
    check_suites(arm64)


def unpack(dist: Path, arch: str, work: Path) -> Path:
    base = f"metastore-{VERSION}-linux-{arch}"
    run("sha256sum", "--check", f"{base}.sha256", directory=dist)
    assert run("dpkg-deb", "--field", dist / f"metastore_{VERSION}_{arch}.deb", "Architecture") == f"{arch}\n"
    run("tar", "-xf", dist / f"{base}.tar.gz", "-C", work)
    return work / base / "bin"


class Client:
    def __init__(self, url: str) -> None:
        self.words = [f"{run(ROOT / 'tests/tools/build').strip()}/etcdctl", f"--endpoints={url}"]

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


def check_restore(source: Path, target: Path, work: Path, what: str) -> None:
    work.mkdir()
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
        assert Client(core.url).contents(revision) == expected, f"{what}: the data differs"
    print(f"{what}: {len(expected[1])} keys, and the hash {expected[0]} at revision {revision}", flush=True)


def check_cluster(programs: list[Path], work: Path) -> None:
    """Each member leads once while clients write. Then the second loses its data, and joins again."""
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
            assert all(it == contents[0] for it in contents), f"the hashes are {[it[0] for it in contents]}"
            print(f"a cluster of both, {when}: the hash is {contents[0][0]} at revision {revision}", flush=True)

        check_equal("after each member has led")
        members[1].stop()
        shutil.rmtree(work / names[1] / "data")
        members[1].start()
        members[1].wait_until_ready()
        check_equal("after the arm64 member has lost its data")


def check_suites(programs: Path) -> None:
    variables = {f"METASTORE_{part.upper()}_BIN": str(programs / f"metastore-{part}") for part in ("core", "sidecar")}
    for suite in ("compat", "formats"):
        print(f"step: the suite {suite} on arm64", flush=True)
        words = ["cargo", "test", "--workspace", "--locked", "--test", suite]
        subprocess.run(words, cwd=ROOT, env=os.environ | variables, check=True)
