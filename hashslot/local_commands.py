"""The request to the keeper for each command on running servers, and the lines that show its result.

The CLI (shell.py) and the control port (control_port.py) share these, so a command means the same in both.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import argparse

_METHODS: Final = {"refuse": "refuse_connections", "lag": "lagging"}
"""The methods whose names differ from those of their commands."""
_OPTIONS: Final = ("noticed", "real", "to", "node", "count", "back_and_forth")


def request_of(name: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the arguments of ``background.ask`` for a command. Raises ValueError for a mistake in them."""
    if name in ("status", "down"):
        return {"do": name}
    if name == "record":
        (action,) = arguments.words
        if action.lower() not in ("start", "show", "stop"):
            raise ValueError(f"Not start, show or stop: {action}")
        return {"do": name, "action": action.lower()}
    return _method_call(name, arguments)


def command_of(method: str) -> str:
    """Return the command that injects the same fault as a method."""
    commands = {"moving_slot": "move-slot", **{name: command for command, name in _METHODS.items()}}
    return commands.get(method, method.replace("_", "-"))


def _method_call(name: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the request that calls the method of the set that has the command's name."""
    method = _METHODS.get(name, name.replace("-", "_"))
    given = vars(arguments)
    options = {name: given[name] for name in _OPTIONS if given.get(name) is not None}
    words: list[Any] = list(arguments.words)
    if method in ("delay", "slow_next"):
        options["seconds"] = _number(words.pop(), "milliseconds") / 1000
    elif method == "advance":
        options["seconds"] = _number(words.pop(), "seconds")
    elif method == "partition":
        words = [group.split(",") for group in words]
    if "node_of" in given:
        if words and arguments.node_of is not None:
            raise ValueError("Give a node or --key, not both.")
        words, options["node_of"] = words or [None], arguments.node_of
    if "only_key" in given:
        options.update(key=arguments.only_key, command=arguments.only_command)
    return {"do": method, "words": words, **options}


def _number(text: str, unit: str) -> float:
    if not (text.isascii() and text.replace(".", "", 1).isdecimal()):
        raise ValueError(f"Not a number of {unit}: {text}")
    return float(text)


def printable(text: str) -> str:
    """Escape the control characters in an error, except line ends. It can have key names, from replies or logs."""
    return "".join(one if one.isprintable() or one == "\n" else ascii(one)[1:-1] for one in text)


def lines_of(request: dict[str, Any], result: dict[str, Any], *, as_json: bool) -> list[str]:
    """Return the text for the result of a request."""
    if request["do"] == "down":
        return [f"{node['address']} stopped" for node in result["nodes"] if node["pid"]]
    if as_json:
        return [json.dumps(result, indent=2)]
    if request["do"] == "record":
        return [] if request["action"] == "start" else _record_lines(result)
    return [_node_line(node) for node in result["nodes"]]


def _record_lines(record: dict[str, Any]) -> list[str]:
    lines = []
    for command in record["commands"]:
        problem = f"  (not in a cluster: {command['cluster_problem']})" if command["cluster_problem"] else ""
        lines.append(f"{command['time']:.6f} {command['server']} {command['text']}{problem}")
    totals = (
        f"commands: {len(record['commands'])}, round trips: {record['round_trips']}, "
        f"keys without an expiry: {len(record['keys_without_expiry'])}"
    )
    return [*lines, totals]


def _node_line(node: dict[str, Any]) -> str:
    plain = f"plain port {node['plain_port']}  " if "plain_port" in node else ""
    return f"  {node['address']:16} {plain}{_description(node)}".rstrip()


def _description(node: dict[str, Any]) -> str:
    """Return the description of a node, like ``b0e08381  master 0-5460            connected``."""
    role = node.get("role", f"({node['name']})")
    if node.get("master_id"):
        role = f"replica of {node['master_id'][:8]}"
    elif node.get("slots"):
        role = f"{role} {node['slots']}"
    state = node.get("link", "")
    if node["state"] != "running":
        state = node["state"] if state in ("", "connected") else f"{node['state']}, {state}"
    return f"{node['id'][:8]}  {role:24} {state}" if "id" in node else f"{role:24} {state}"
