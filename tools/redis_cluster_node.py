"""The installed programs, for environments that belong to other projects.

The directories of PYTHONPATH, and the working directory of ``python -m redis_cluster_node``, may have a module
``cluster`` or others that the server needs. They are searched last, unless one of them has Hashslot itself: another
build.
"""

from __future__ import annotations

import os
import sys


def main() -> None:
    """Run a server, then exit with its exit code."""
    _search_own_modules_first()
    _refuse_windows()
    if sys.argv[1:] == ["--version"] and os.environ.get("HASHSLOT_DESCRIBE") == "1":
        _describe()
        return
    from cluster.node.__main__ import main as run

    run()


def cli() -> int:
    """Run ``redis-cluster-cli``, whose other name is ``hashslot``; return its exit status."""
    _search_own_modules_first()
    _refuse_windows()
    from redis_cluster_cli import main as run

    status: int = run()
    return status


def _refuse_windows() -> None:
    if sys.platform == "win32":
        from hashslot.programs import ON_WINDOWS

        sys.exit(ON_WINDOWS)


def _describe() -> None:
    """Tell a pytest plugin in another environment how to import this server; see hashslot/programs.py."""
    import json

    from cluster import __version__

    path = [os.path.abspath(directory) for directory in sys.path]
    script = os.path.realpath(sys.argv[0])  # If the pytest plugin has started another file, that file is a wrapper.
    print(json.dumps({"version": __version__, "script": script, "python": sys.executable, "path": path}))


def _search_own_modules_first() -> None:
    directories = [sys.path[0], *os.environ.get("PYTHONPATH", "").split(os.pathsep)]
    others = {os.path.abspath(directory) for directory in directories if directory and not _has_hashslot(directory)}
    here = os.path.dirname(os.path.abspath(__file__))
    own = here if _has_hashslot(here) else os.path.dirname(here)  # In a checkout, this file is in tools/.
    last = [directory for directory in sys.path if directory in others]
    sys.path[:] = [*(directory for directory in sys.path if directory not in others), own, *last]


def _has_hashslot(directory: str) -> bool:
    return os.path.isfile(os.path.join(directory, "cluster", "node", "__main__.py"))


if __name__ == "__main__":
    main()
