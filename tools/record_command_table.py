"""Record the metadata of all commands from a running server into cluster/store/sessions/*.json.

Clients route by the replies of COMMAND, so the metadata must be exactly Redis's. Recording the replies ensures this.
Run it against a freshly started redis-server with the default configuration:

    python tools/record_command_table.py 127.0.0.1 6379

Of Redis 8.0 and Valkey 9.1 it records the commands that differ from those of Redis 7.0, so record that first.
Run against a redis-sentinel, it records only the command SENTINEL, which other nodes do not have.
"""

from __future__ import annotations

import json
import socket
import sys
from pathlib import Path
from typing import Any

import hiredis

TARGET = Path(__file__).resolve().parent.parent / "cluster" / "store" / "sessions"
SENTINEL_TARGET = TARGET.parent / "node" / "sentinel"
TEXTS = ("summary", "complexity", "history", "replaced_by")


def ask(address: tuple[str, int], *argv: bytes) -> Any:
    """Send one command over RESP3 and return the reply as Python values."""
    reader = hiredis.Reader(encoding="utf-8", notEnoughData=Ellipsis)
    with socket.create_connection(address, timeout=10) as connection:
        for request in ((b"HELLO", b"3"), argv):
            connection.sendall(hiredis.pack_command(request))  # type: ignore[arg-type]  # Its stub is too narrow.
        replies: list[Any] = []
        while len(replies) < 2:
            reply = reader.gets()
            if reply is Ellipsis:
                reader.feed(connection.recv(1 << 16))
            else:
                replies.append(reply)
    return replies[1]


def write(path: Path, rows: list[str]) -> None:
    """Write one row per line, so that a new Redis version shows as a readable diff."""
    path.write_text("[\n" + ",\n".join(rows) + "\n]\n")


def in_order(row: list[Any]) -> list[Any]:
    """Sort the subcommands, whose order differs from start to start."""
    return [*row[:9], sorted(row[9], key=lambda subrow: subrow[0])]


def without_texts(doc: dict[str, Any]) -> dict[str, Any]:
    """Keep only the syntax of a command, because the texts of Redis 8 are not under a BSD licence."""
    kept = {field: None if field in TEXTS else value for field, value in doc.items()}
    if "subcommands" in doc:
        kept["subcommands"] = {name: without_texts(each) for name, each in doc["subcommands"].items()}
    return kept


def main() -> None:
    """Record COMMAND, which every node loads at start, and COMMAND DOCS, which is loaded on first use."""
    address = (sys.argv[1], int(sys.argv[2]))
    table = sorted(ask(address, b"COMMAND"), key=lambda row: row[0])
    docs = sorted(ask(address, b"COMMAND", b"DOCS").items())
    target = TARGET
    if "sentinel" in dict(docs):
        target = SENTINEL_TARGET
        table = [row for row in table if row[0] == "sentinel"]
        docs = [(name, doc) for name, doc in docs if name == "sentinel"]
    hello = ask(address, b"HELLO", b"3")
    compat_mode = f"{hello['server']}-{hello['version'].rpartition('.')[0]}"
    suffix = ".json" if compat_mode == "redis-7.0" else f".{compat_mode}.json"
    if compat_mode != "redis-7.0":
        old = [in_order(row) for row in json.loads((target / "command_table.json").read_text())]
        table = [row for row in map(in_order, table) if row not in old]
    if compat_mode == "redis-8.0":
        docs = [(name, without_texts(doc)) for name, doc in docs]
    write(target / f"command_table{suffix}", [json.dumps(row, separators=(",", ":")) for row in table])
    write(target / f"command_docs{suffix}", [json.dumps(row, separators=(",", ":")) for row in docs])
    print(f"{len(table)} commands recorded in {target}")


if __name__ == "__main__":
    main()
