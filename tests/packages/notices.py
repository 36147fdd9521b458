"""THIRD-PARTY-NOTICES describes the code that the programs really contain."""

import re
from pathlib import Path

# A path in a panic message or a log line, which names the crate and its version.
CRATE_PATH = re.compile(rb"/registry/src/[^/\0]+/([\w-]+?)-(\d+\.\d+\.\d+[\w.+-]*)/")
# Text that only the licence files or the sources of these components contain.
BUNDLED = {
    "librocksdb-sys": ["Facebook, Inc.", "The LevelDB Authors", "Percona", "Yann Collet"],
    "lz4-sys": ["Yann Collet", "Redistributions in binary form"],
    "libmimalloc-sys": ["Microsoft Corporation"],
    "aws-lc-sys": ["BoringSSL", "OpenSSL"],
    "The Rust standard library": ["The Rust Project Developers", "hashbrown"],
    "The GNU C++ library (libstdc++)": ["Free Software Foundation", "GCC RUNTIME LIBRARY EXCEPTION"],
}


def check(text: str, programs: list[Path]) -> None:
    sections = {tuple(it.partition("\n")[0].rsplit(" ", 1)): it for it in text.split(f"\n{'#' * 80}\n")[1:]}
    for component, section in sections.items():
        assert re.search(r"^Licence: \S", section, re.MULTILINE), f"{component} names no licence"
        assert "\n--- " in section, f"{component} has no licence text"

    for program in programs:
        crates = {(name.decode(), version.decode()) for name, version in CRATE_PATH.findall(program.read_bytes())}
        assert len(crates) > 20, f"{program} names too few crates for this test: {crates}"
        assert crates <= sections.keys(), f"{program} contains crates without a notice: {crates - sections.keys()}"

    by_name = {name: section for (name, _), section in sections.items()}
    for name, phrases in BUNDLED.items():
        for phrase in phrases:
            assert phrase in by_name[name], f"the notice of {name} lacks {phrase!r}"
    # Our own crate, a build dependency and a procedural macro.
    assert not by_name.keys() & {"metastore-core", "bindgen", "serde_derive"}
    assert "/.cargo/" not in text and "/.rustup/" not in text, "the notices contain a path of this machine"
