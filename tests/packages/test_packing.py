"""`make dist` itself, with small programs in place of ours."""

import os
import shutil
import subprocess

import pytest
from framework.machine import ROOT

from packages.packing import OTHER_ARCH, one, pack
from packages.serving import NAMES, PACKED


@pytest.fixture
def stand_ins(work):
    directory = work / "programs"
    directory.mkdir()
    for name in PACKED:
        shutil.copy("/bin/echo", directory / name)
    return directory


def test_the_same_programs_give_the_same_bytes(stand_ins, work):
    sums = []
    for number, mask in enumerate((0o022, 0o077)):
        before = os.umask(mask)
        try:
            pack(stand_ins, work / str(number))
        finally:
            os.umask(before)
        sums.append(one(work / str(number), "*.sha256").read_text())
        for name in PACKED:
            os.utime(stand_ins / name, (1, 1))
    assert sums[0] == sums[1]


def check_refused(programs, reason, *variables):
    dist = programs.with_name("refused")
    words = ["make", "-C", ROOT, "dist", f"PROGRAMS={programs}", f"DIST={dist}", *variables]
    refused = subprocess.run(words, capture_output=True, text=True)
    assert refused.returncode != 0 and reason in refused.stderr, refused.stderr
    assert not dist.exists()


def test_an_unknown_architecture_is_refused(stand_ins):
    check_refused(stand_ins, "use ARCH=amd64 or ARCH=arm64", "ARCH=riscv64")


def test_programs_of_another_architecture_are_refused(stand_ins):
    check_refused(stand_ins, f"is not a program for {OTHER_ARCH}", f"ARCH={OTHER_ARCH}")


def test_a_program_that_needs_another_library_is_refused(stand_ins):
    # This program needs libraries for compression.
    shutil.copy("/usr/bin/dpkg-deb", stand_ins / NAMES[0])
    check_refused(stand_ins, "libz.so.1")
