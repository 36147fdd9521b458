"""Writes images as archives, for container runtimes that reach no registry."""

import hashlib
import io
import json
import shutil
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from framework.commands import command

SLEEP = ("sleep", "inf")


def busybox() -> dict[str, Path | str]:
    """The files of a shell and its usual commands, for `write`."""
    links = {f"bin/{it}": "busybox" for it in command("busybox", "--list").split()}
    return {**links, "bin/busybox": Path(shutil.which("busybox") or "busybox")}


def write(file: Path, names: Sequence[str], files: Mapping[str, Path | str], entrypoint: Sequence[str] = ()) -> None:
    """An image with one layer. Each of `files` is a program to copy, or the target of a link as a string."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as contents:
        for name, source in files.items():
            if isinstance(source, Path):
                _add(contents, name, source.read_bytes())
            else:
                link = tarfile.TarInfo(name)
                link.type = tarfile.SYMTYPE
                link.linkname = source
                contents.addfile(link)
    image = {
        "os": "linux",
        "architecture": command("dpkg", "--print-architecture").strip(),
        "config": {"Env": ["PATH=/bin"], "Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer.getvalue()).hexdigest()}"]},
    }
    manifest = [{"Config": "image.json", "Layers": ["layer.tar"], "RepoTags": names}]
    with tarfile.open(file, "w") as archive:
        _add(archive, "layer.tar", layer.getvalue())
        _add(archive, "image.json", json.dumps(image).encode())
        _add(archive, "manifest.json", json.dumps(manifest).encode())


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    entry.mode = 0o755
    archive.addfile(entry, io.BytesIO(content))
