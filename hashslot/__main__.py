"""``python -m hashslot``, which is ``redis-cluster-cli``. With only hashslot-kit, it runs the server's CLI."""

from __future__ import annotations

import os
import sys
from typing import Final

from hashslot import programs
from hashslot.errors import StartError

_RUN_CLI: Final = "from redis_cluster_node import cli; sys.argv[0] = '__main__.py'; sys.exit(cli())"
"""The code for the server's Python. By the file name, the CLI's hints name ``python -m hashslot``."""


def main() -> int:
    """Run the CLI, and return its exit status."""
    if programs.has_own_server():
        tools = programs.ROOT / "tools"
        if (tools / "redis_cluster_node.py").is_file():  # This is a checkout.
            sys.path.insert(1, str(tools))
        from redis_cluster_node import cli

        status: int = cli()
        return status
    try:
        program = programs.find(programs.HASHSLOT)
        if program.python is None:
            raise StartError(f"{program.path} does not name its environment. Run its redis-cluster-cli instead.")
    except StartError as failure:
        print(f"[ERR] {failure}", file=sys.stderr)
        return 1
    command = program.python.command(_RUN_CLI)
    os.execv(command[0], [*command, *sys.argv[1:]])


if __name__ == "__main__":
    sys.exit(main())
