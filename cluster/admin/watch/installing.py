"""The command that installs the optional libraries of ``watch`` into the CLI's own environment."""

from __future__ import annotations

import importlib.util
import sys

from cluster.base.shell_commands import shell_command


def install_command() -> str:
    """Name this Python, because its environment may not be activated. Those of ``uv tool`` have no pip."""
    if importlib.util.find_spec("pip"):
        return shell_command(sys.executable, "-m", "pip", "install", "textual", "textual-serve")
    return shell_command("uv", "pip", "install", "--python", sys.executable, "textual", "textual-serve")
