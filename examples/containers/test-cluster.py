"""The parts of test-cluster.sh that need sockets.

logs                    print the nodes' logs until DOWN, which thereby stops the container
wait FILE PORT...       listen on the ports in place of the cluster, until the file exists
announce FILE ADDRESS   pass the published ports to the waiting script, and wait until the cluster is ready
"""

from __future__ import annotations

import contextlib
import os
import select
import socket
import sys
from pathlib import Path
from typing import BinaryIO

from hashslot import background, resp
from hashslot.server import LOG_FILE
from hashslot.waits import Wait

CONTROL_PORT = ("127.0.0.1", 7100)
POLL_S = 0.1
NOT_STARTED = b"-ERR The cluster starts when its ports are announced; see /test-cluster.sh\r\n"


class Log:
    """The log in a node's directory. A reset replaces its file."""

    def __init__(self, directory: Path) -> None:
        self.prefix, self.path = f"{directory.name} | ".encode(), directory / LOG_FILE
        self.file: BinaryIO | None = None
        self.partial_line = b""

    def print_new_lines(self) -> None:
        text = self.file.read() if self.file else b""
        with contextlib.suppress(FileNotFoundError):
            if self.file is None or not os.path.samestat(self.path.stat(), os.fstat(self.file.fileno())):
                former, self.file = self.file, self.path.open("rb")
                text += self.file.read()
                if former:
                    former.close()
        *lines, self.partial_line = (self.partial_line + text).split(b"\n")
        sys.stdout.buffer.writelines(self.prefix + line + b"\n" for line in lines)
        sys.stdout.buffer.flush()


def print_logs() -> None:
    # A test can send DOWN before this process has started. The port and the directory are gone then.
    with contextlib.suppress(ConnectionError, FileNotFoundError), socket.create_connection(CONTROL_PORT) as control:
        # The control port drops a client that does not log in, and closes this connection after DOWN.
        control.sendall(resp.pack([b"AUTH", os.environb[b"HASHSLOT_PASSWORD"]]))
        logs = list(map(Log, sorted(background.directory_of(int(os.environ["HASHSLOT_PORT"])).iterdir())))
        print("The cluster is ready.", flush=True)
        is_up = True
        while is_up:
            is_up = not select.select([control], [], [], POLL_S)[0] or bool(control.recv(100))
            for log in logs:
                log.print_new_lines()


def hold_ports(path: Path, ports: list[int]) -> None:
    if path.exists():
        return
    listeners = [socket.create_server(("", port)) for port in ports]
    while not path.exists():
        for listener in select.select(listeners, [], [], POLL_S)[0]:
            with contextlib.suppress(OSError), listener.accept()[0] as client:
                client.sendall(NOT_STARTED)


def is_ready() -> bool:
    with contextlib.suppress(OSError), socket.create_connection(CONTROL_PORT) as control:
        control.sendall(resp.pack([b"PING"]))
        return control.recv(len(NOT_STARTED)) not in (b"", NOT_STARTED)
    return False


def announce(path: Path, address: str) -> None:
    if is_ready():
        sys.exit("[ERR] The ports have been announced already. To change them, restart the container.")
    path.with_suffix(".new").write_text(address)
    path.with_suffix(".new").replace(path)
    wait = Wait("the cluster to start")  # If the start fails, the container ends, and this process with it.
    while not is_ready():
        wait.sleep(POLL_S)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["logs"]:
            print_logs()
        case ["wait", file, *ports]:
            hold_ports(Path(file), list(map(int, ports)))
        case ["announce", file, address]:
            announce(Path(file), address)
        case _:
            sys.exit(__doc__)
