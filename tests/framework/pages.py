"""Reads the code blocks of the manual, so that tests run what a reader would copy.

PAGES names another directory than docs, such as that of an earlier release.
"""

import os
import re
import textwrap
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from framework.machine import ROOT

# A line that begins with # is a heading only outside a block. A block in a list is indented.
_HEADING_OR_BLOCK = re.compile(r"^#+ ([^\n]+)$|^ *```(\w*)\n(.*?)^ *```$", re.DOTALL | re.MULTILINE)


@dataclass(frozen=True)
class Block:
    heading: str
    language: str
    text: str
    # The page between the previous block and this one.
    prose: str


class Page:
    def __init__(self, name: str) -> None:
        """`name` is relative to docs."""
        self.name = name

    def _text(self) -> str:
        return (Path(os.environ.get("PAGES") or ROOT / "docs") / self.name).read_text()

    def all_blocks(self) -> list[Block]:
        page = self._text()
        heading = ""
        prose_start = 0
        found = []
        for match in _HEADING_OR_BLOCK.finditer(page):
            title, language, text = match.groups()
            if title:
                heading = title
            else:
                found.append(Block(heading, language, textwrap.dedent(text), page[prose_start : match.start()]))
                prose_start = match.end()
        return found

    def blocks(self, heading: str, language: str = "sh") -> list[str]:
        """The blocks between the heading and the next one of any level."""
        found = [it.text for it in self.all_blocks() if (it.heading, it.language) == (heading, language)]
        assert found, f'{self.name} has no {language} block under "{heading}"'
        return found

    def block(self, heading: str, language: str = "sh") -> str:
        """The only block under the heading."""
        first, *others = self.blocks(heading, language)
        assert not others, f'{self.name} has several {language} blocks under "{heading}"'
        return first

    def inline(self, beginning: str) -> str:
        """The only code in the page's sentences that has this beginning."""
        found = set(re.findall(rf"`({re.escape(beginning)}[^`\n]*)`", self._text()))
        assert len(found) == 1, f"{self.name} has {len(found)} pieces of inline code that begin with {beginning}"
        return found.pop()


def filled(block: str, placeholders: Mapping[str, object]) -> str:
    """Replaces each placeholder, which must occur."""
    for placeholder in placeholders:
        assert placeholder in block, f"the placeholder {placeholder} is not in this block:\n{block}"
    return replaced(block, placeholders)


def replaced(text: str, replacements: Mapping[str, object]) -> str:
    """The longest match wins, and no replacement is replaced again."""
    pattern = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(pattern, lambda it: str(replacements[it[0]]), text) if replacements else text
