"""A service manager for test servers, which ``rolling-restart --command`` reaches from its shell."""

from __future__ import annotations

import contextlib
import os
import shlex
import tempfile
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from tests.support.servers import Server


@contextlib.contextmanager
def restart_command(servers: Iterable[Server], restart: Callable[[Server], object] = Server.restart) -> Iterator[str]:
    """Yield a shell command that calls ``restart`` for the server at $PORT, and fails if that raises."""
    by_port = {server.port: server for server in servers}
    with tempfile.TemporaryDirectory() as directory:
        requests = Path(directory, "requests")
        os.mkfifo(requests)

        def serve() -> None:
            while (line := pipe.readline()) != b"end\n":
                port, pid = map(int, line.split())
                try:
                    restart(by_port[port])
                    status = 0
                except Exception:
                    traceback.print_exc()
                    status = 1
                Path(directory, str(pid)).write_text(f"{status}\n")

        with open(requests, "r+b", buffering=0) as pipe:
            thread = threading.Thread(target=serve)
            thread.start()
            try:
                yield (
                    f"cd {shlex.quote(directory)} && echo $PORT $$ > requests"
                    " && until [ -s $$ ] || [ ! -p requests ]; do sleep 0.05; done && exit $(cat $$ || echo 1)"
                )
            finally:
                pipe.write(b"end\n")
                thread.join()
