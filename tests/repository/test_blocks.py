"""Blocks of the manual lose nothing if they are run twice, or fail halfway."""

from pathlib import Path

import pytest
from framework.commands import command
from framework.pages import Page

pytestmark = pytest.mark.gate


def test_the_block_for_certificates_keeps_the_authorities(tmp_path: Path) -> None:
    block = Page("operations/certificates.md").blocks("Create certificates")[0]

    def run() -> dict[str, str]:
        command("bash", "-ec", f"cd '{tmp_path}'\n{block}")
        return {it.name: it.read_text() for it in tmp_path.glob("*-ca.*")}

    first = run()
    assert len(first) == 4
    assert run() == first
    command("openssl", "verify", "-CAfile", tmp_path / "client-ca.crt", tmp_path / "shop.crt")
