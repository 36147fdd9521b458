"""Runs the programs under qemu-user, and commands with the compilers of the packages."""

import shlex
from pathlib import Path

from framework.machine import ROOT

from packages.serving import NAMES, Store, run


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


def check_serving(programs: Path, words: list[str], work: Path) -> None:
    scripts = emulated(programs, words, work / "bin")
    store = Store(work / "store", work / "data")
    commands = [[str(scripts / name)] for name in NAMES]
    with store.running(commands):
        store.check_serving()
    # The stop has flushed the put, so this start reads RocksDB's files and their checksums.
    with store.running(commands):
        assert store.get() == "hello"
