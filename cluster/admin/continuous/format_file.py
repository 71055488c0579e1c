"""The file that marks a directory as an archive. Every restore looks for it, so this module imports little."""

from __future__ import annotations

import os
from typing import Final

from cluster.base.machine import MACHINE

FORMAT_NAME: Final = "archive.json"


def is_archive(path: str) -> bool:
    return MACHINE.files.exists(os.path.join(path, FORMAT_NAME))
