"""Sends a server 50 PINGs a second until stdin ends, then prints the longest stall in milliseconds.

A stall is the CPU time that the server's main thread spends while a PING waits. The arguments are its pid, its port
and its password, which may be empty.
"""

from __future__ import annotations

import select
import socket
import sys
from pathlib import Path


def main(pid: str, port: str, password: str = "") -> None:
    times, longest_ns = Path(f"/proc/{pid}/schedstat"), 0
    with socket.create_connection(("127.0.0.1", int(port))) as client:
        if password:
            client.sendall(f"AUTH {password}\r\n".encode())
            client.recv(1024)
        print("connected", flush=True)
        while not select.select([sys.stdin], [], [], 0.02)[0]:
            before_ns = int(times.read_text().split()[0])
            client.sendall(b"PING\r\n")
            client.recv(1024)
            longest_ns = max(longest_ns, int(times.read_text().split()[0]) - before_ns)
    print(longest_ns / 1e6)


if __name__ == "__main__":
    main(*sys.argv[1:])
