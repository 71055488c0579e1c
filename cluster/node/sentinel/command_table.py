"""The command table of a Sentinel: a node's commands for connections, users and subscriptions, and SENTINEL."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from cluster.base.compat.table import COMPAT_MODES
from cluster.store.sessions import documentation
from cluster.store.sessions.registry import (
    Command,
    CommandTable,
    Declaration,
    Handler,
    load_command_table,
    read_records,
)

_FROM_NODE: Final = frozenset(
    {"acl", "auth", "client", "command", "hello", "info", "ping", "psubscribe", "publish", "punsubscribe", "role"}
    | {"shutdown", "subscribe", "unsubscribe"}
)
_ONLY_OF_NODES: Final = frozenset({"client|no-touch", "client|capa", "client|import-source"})
_DIRECTORY: Final = Path(__file__).parent
_TABLES: Final = {
    compat_mode: documentation.recorded_file(_DIRECTORY, "command_table", compat_mode) for compat_mode in COMPAT_MODES
}
_TAKES_COORDINATED: Final = "sentinel|failover"


def sentinel_records(compat_mode: str, *, is_strict: bool = False) -> list[Any]:
    """Return the metadata of all commands of a Sentinel. ACL rules may name exactly these commands."""
    own: list[Any] = json.loads(_TABLES[compat_mode])
    for record in own[0][9]:
        if record[0] == _TAKES_COORDINATED and not is_strict:
            record[1] = -abs(record[1])
    shared = [
        [*record[:9], [subrecord for subrecord in record[9] if subrecord[0] not in _ONLY_OF_NODES]]
        for record in read_records(compat_mode)
        if record[0] in _FROM_NODE
    ]
    return sorted([*shared, *own], key=lambda record: record[0])


def build_command_table(handlers: Mapping[str, Handler], compat_mode: str, *, is_strict: bool = False) -> CommandTable:
    """Return the command table. Commands without a handler in ``handlers`` use the node's."""
    documentation.add_directory(_DIRECTORY)
    of_node = load_command_table(compat_mode)
    cmds = []
    for record in sentinel_records(compat_mode, is_strict=is_strict):
        cmd = of_node.find(record[0].encode())
        if cmd is None or record[0] in handlers:
            declaration = Declaration() if cmd is None else cmd.declaration
            cmd = Command(record, handlers.get(record[0]), declaration)
            if record[9]:
                cmd.subcommands = {
                    subrecord[0].partition("|")[2].encode(): Command(subrecord, handlers[subrecord[0]])
                    for subrecord in record[9]
                }
        elif cmd.subcommands is not None:
            # Leave out subcommands of later Redis versions, because tools count the commands of a Sentinel.
            recorded = {subrecord[0].partition("|")[2].encode() for subrecord in record[9]}
            cmd.subcommands = {name: subcmd for name, subcmd in cmd.subcommands.items() if name in recorded}
        cmds.append(cmd)
    return CommandTable(cmds)
