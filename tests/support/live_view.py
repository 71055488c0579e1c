"""The address of ``watch --web``."""

from __future__ import annotations

import re
from pathlib import Path

from tests.support.waiting import eventually


def printed_url(log: Path) -> str:
    """Wait until the CLI has printed its URL, which contains a token, and return it. It ends with a slash."""
    return str(eventually(lambda: re.findall(r"Open (http://\S+/) in a browser", log.read_text()))[0])
