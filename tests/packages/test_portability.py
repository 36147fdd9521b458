"""What can be checked about old hosts without a release build. `test_platforms` checks the rest."""

import platform
import shutil
import subprocess

import pytest
from framework.machine import ROOT

from packages.emulation import check_serving, with_toolchain
from packages.serving import NAMES, run

CHECK_PORTABLE = ROOT / ".ci/dist/check-portable"
# Threads need symbols that glibc 2.34 has given a new version.
PROBE = "fn main() { std::thread::spawn(|| ()).join().unwrap() }\n"

needs_the_compilers = pytest.mark.skipif(
    not any(map(shutil.which, ("micromamba", "conda"))),
    reason="the compilers of the packages require micromamba or conda",
)

# On another architecture the test does not apply, and a skip would fail under METASTORE_REQUIRE_ALL.
if platform.machine() == "x86_64":

    def test_the_programs_serve_without_sse_4_2(programs, work):
        run(ROOT / ".ci/need", "qemu-x86_64-static")
        check_serving(programs, ["qemu-x86_64-static", "-cpu", "qemu64"], work)


@needs_the_compilers
def test_the_compilers_ignore_exported_flags():
    flags = "-Ctarget-cpu=x86-64-v2"
    exported = {"RUSTFLAGS": flags, "CARGO_ENCODED_RUSTFLAGS": flags, "TARGET_CXXFLAGS": "-march=x86-64-v2"}
    variables = with_toolchain(platform.machine(), "env", environment=exported).splitlines()
    # A failure must not print the whole environment.
    remaining = [it for it in variables if "x86-64-v2" in it]
    assert not remaining


def probe(program, linker_variable):
    source = program.with_name("probe.rs")
    source.write_text(PROBE)
    with_toolchain(platform.machine(), f'rustc -C "linker=${linker_variable}" "$@"', source, "-o", program)
    return program


@pytest.fixture
def portable(work):
    """A small program from the linker of `make dist`."""
    return probe(work / "portable", f"CARGO_TARGET_{platform.machine().upper()}_UNKNOWN_LINUX_GNU_LINKER")


@needs_the_compilers
def test_the_linker_makes_portable_programs(portable):
    run(CHECK_PORTABLE, portable)
    run(portable)


def check_refused(portable, program, reason):
    refused = subprocess.run([CHECK_PORTABLE, portable, program], capture_output=True, text=True)
    assert refused.returncode != 0 and f"{program} " in refused.stderr and reason in refused.stderr, refused.stderr


@needs_the_compilers
def test_a_program_with_an_rpath_is_refused(portable, work):
    check_refused(portable, probe(work / "rpath", "CC"), "a directory of this machine")


@needs_the_compilers
def test_a_program_that_needs_a_newer_glibc_is_refused(portable, programs):
    check_refused(portable, programs / NAMES[0], "needs GLIBC_2.")
