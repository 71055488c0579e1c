"""The commands ``run``, ``up``, ``status``, ``down`` and the faults of redis-cluster-cli, for servers on this machine.

Each function returns whether the command succeeded, or raises AdminError.
"""

from __future__ import annotations

import contextlib
import glob
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cluster.admin.cluster_table import Member, Piece, Tone, draw
from cluster.admin.errors import Refused, UsageError
from cluster.base.shell_commands import Placeholder, shell_command
from hashslot import background
from hashslot.changes import lost_files, newer_files
from hashslot.directives import as_argument, collect
from hashslot.listening import LOOPBACK
from hashslot.local_commands import lines_of, printable, request_of

if TYPE_CHECKING:
    import argparse

    from cluster.admin.cli_context import Context
    from cluster.admin.console import Console

_DEFAULTS: Final[dict[str, dict[str, Any]]] = {
    "cluster": {"masters": 3, "replicas": 1},
    "sentinel": {
        "replicas": 2,
        "sentinels": 3,
        "service_name": "mymaster",
        "sentinel_password": None,
        "sentinel_port": None,
    },
    "shard": {"replicas": 2, "service_name": "mymaster", "plain_port": None},
    "single": {"unix_socket": False},
}
"""The options of each kind of set, with their defaults."""
_COMMON: Final[dict[str, Any]] = {
    "directory": None,
    "directives": {},
    "password": None,
    "username": None,
    "tls": False,
    "server": "hashslot",
    "version": None,
    "strict": False,
    "failover_behavior": None,
    "bind": LOOPBACK,
    "announce": None,
    "control_port": 0,
}
_PROGRAMS: Final = {"hashslot": "hashslot", "__main__.py": "python -m hashslot"}
"""The other names of the CLI, by the file that Python runs."""
_LAST_PORT: Final = 65_535
_REPORT_S: Final = 10.0
"""The longest wait for the warnings about unused faults. The program may have left a server unresponsive."""
_NOT_FOUND: Final = 127
_NOT_EXECUTABLE: Final = 126


def run_up(context: Context, arguments: argparse.Namespace) -> bool:
    """Start a set, or start the killed servers of a running one again."""
    given = _given_options(arguments)
    try:
        with _refusals():
            running = background.ask(arguments.port, "options")
    except background.NotRunning:
        with _refusals(), background.new_keeper(_request(given, arguments.port), stays=True) as status:
            pass
        if status.get("has_added_nodes"):
            status = _start_and_wait(status)
    else:
        # Other options may be omitted, but no set may listen more widely than this command says.
        wanted = {"bind": LOOPBACK, **({"directives": {}} if "bind" in running["directives"] else {}), **given}
        if others := [name for name, value in wanted.items() if running.get(name) != value]:
            difference = "" if "kind" in others else f", with another {', '.join(map(_flag, others))}"
            raise Refused(
                f"[ERR] {background.NAMES[running['kind']]} runs on port {arguments.port}{difference}.",
                hint=f"Stop it with: {_command('down', '--port', arguments.port)}\nOr choose another --port.",
            )
        status = _ask(arguments, "status")
        if lost := lost_files(status):
            raise Refused(f"[ERR] {lost[0]}", hint=_restart_hint(status))
        _warn(context.console, status)
        status = _with_changes(_start_and_wait(status))
    _warn_of_open_ports(context.console, status)
    _show(context.console, {"do": "up"}, status, arguments.json)
    if context.console.is_terminal and not arguments.json and "control_port" in status:
        context.console.line(f"  Control port: {status['control_port']}")
    return True


def _start_and_wait(status: dict[str, Any]) -> Any:
    """Start the killed servers of a running set. Return its status when it is healthy."""
    try:
        return background.ask(status["port"], "up")
    except RuntimeError as error:
        hints = [f"The servers keep running. Stop them with: {_command('down', '--port', status['port'])}"]
        if status["kind"] in ("cluster", "shard"):
            hints.append(f"For a diagnosis: {_command('doctor', status['nodes'][0]['address'])}")
        raise Refused(f"[ERR] {printable(str(error))}", hint="\n".join(hints)) from None


def _with_changes(status: dict[str, Any]) -> dict[str, Any]:
    """Add what has changed on disk since a set was started."""
    with _refusals(), contextlib.suppress(background.NotRunning, OSError):  # The set has just stopped.
        options = background.ask(status["port"], "options")
        if changes := lost_files(status) + newer_files(status, options, background.started_s(status["port"])):
            return {**status, "changes": changes}
    return status


def _restart_hint(status: dict[str, Any]) -> str:
    return f"Stop the servers, and start them again: {_command('down', '--port', status['port'])}"


def run_program(context: Context, arguments: argparse.Namespace) -> bool:
    """Run a program while a set is up, and exit with the program's status."""
    request = _request(_given_options(arguments), arguments.port)
    with _refusals(), background.new_keeper(request, stays=False) as status, contextlib.ExitStack() as files:
        if status.get("has_added_nodes"):
            background.ask(status["port"], "up")
        _warn_of_open_ports(context.console, status)
        environment = {**os.environ, **status["environment"], "HASHSLOT_PORT": str(status["port"])}
        if request["tls"]:
            file = files.enter_context(tempfile.NamedTemporaryFile(prefix="hashslot-", suffix=".crt"))
            file.write(_authorities_for_node_js(Path(environment["REDIS_TLS_CA"])))
            file.flush()
            environment["NODE_EXTRA_CA_CERTS"] = file.name
        try:
            exit_status = _exit_status_of(arguments.words, environment)
        except OSError as failure:
            context.console.complain(f"[ERR] Cannot run {arguments.words[0]}: {failure.strerror}")
            exit_status = _NOT_FOUND if isinstance(failure, FileNotFoundError) else _NOT_EXECUTABLE
        files.close()  # From here on, a signal ends this process at once, and the keeper follows.
        with contextlib.suppress(background.NotRunning, RuntimeError, OSError):  # The program may have called down.
            _warn(context.console, background.ask(status["port"], "report", timeout_s=_REPORT_S, needs_status=False))
    raise SystemExit(exit_status)


def _authorities_for_node_js(authority: Path) -> bytes:
    """Return the certificate of the set's authority, and those that NODE_EXTRA_CA_CERTS names already."""
    text = authority.read_bytes()
    with contextlib.suppress(KeyError, OSError):
        text += Path(os.environ["NODE_EXTRA_CA_CERTS"]).read_bytes()
    return text


def _exit_status_of(command: list[str], environment: dict[str, str]) -> int:
    """Run a program, and pass signals on to it. Return its status as a shell does."""
    program: subprocess.Popen[bytes] | None = None
    early: list[int] = []

    def pass_on(number: int, _frame: object) -> None:
        if program is None:
            early.append(number)
        elif number != signal.SIGINT or not os.isatty(0):  # A terminal sends Ctrl-C to the program too.
            program.send_signal(number)

    with contextlib.ExitStack() as handlers:
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:  # As under nohup.
                handlers.callback(signal.signal, number, signal.signal(number, pass_on))
        program = subprocess.Popen(command, env=environment, close_fds=False)
        for missed in early:
            program.send_signal(missed)
        status = program.wait()
    return status if status >= 0 else 128 - status


def _given_options(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the set options given on the command line. Paths become absolute, for the keeper."""
    names = ["kind", *_COMMON, *(name for defaults in _DEFAULTS.values() for name in defaults)]
    given = {name: value for name in names if (value := getattr(arguments, name, None)) is not None}
    if given.get("masters", 1) < 1 or given.get("replicas", 0) < 0:
        raise UsageError("[ERR] At least one master is needed, and the number of replicas cannot be negative.")
    if not 0 <= given.get("control_port", 0) <= _LAST_PORT:
        raise UsageError(f"[ERR] Not a port: {given['control_port']}")
    if given.get("control_port") == 0:  # Any port will do, also that of a running set.
        del given["control_port"]
    if "directory" in given:
        given["directory"] = str(Path(given["directory"]).resolve())
    if "/" in given.get("server", ""):
        given["server"] = os.path.abspath(given["server"])
    if arguments.set:
        given["directives"] = collect(map(_directive, arguments.set))
    if given.get("kind", "cluster") != "cluster" and given.get("masters") == 1:
        del given["masters"]
    return given


def _directive(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not equals or not name:
        name = text.replace(":", " ").partition(" ")[0]  # The rest can be a password.
        raise UsageError(f"[ERR] Not a directive with its value: {name}. Example: --set maxmemory=100mb")
    if name.lower() in ("aclfile", "include") and value and (os.path.isfile(value) or glob.glob(value)):
        return name, as_argument(os.path.abspath(value))
    return name, value


def _request(given: dict[str, Any], port: int) -> dict[str, Any]:
    """Return all options for a new set."""
    kind = given.get("kind", "cluster")
    defaults = {"kind": kind, **_COMMON, **_DEFAULTS[kind]}
    if foreign := [name for name in given if name not in defaults]:
        raise UsageError(f"[ERR] {background.NAMES[kind]} has no {_flag(foreign[0])}.")
    return {**defaults, **given, "port": port}


def _command(*words: object) -> str:
    """Return a command for a hint. A user of ``python -m hashslot`` may have no redis-cluster-cli on PATH."""
    return shell_command(*_PROGRAMS.get(os.path.basename(sys.argv[0]), "redis-cluster-cli").split(), *words)


def _flag(option: str) -> str:
    return {"directives": "--set", "username": "--user"}.get(option, f"--{option.replace('_', '-')}")


def _run_on_servers(context: Context, arguments: argparse.Namespace) -> bool:
    """Run a command on the servers that ``up`` or ``run`` has started."""
    try:
        request = request_of(arguments.command, arguments)
    except ValueError as mistake:
        raise UsageError(f"[ERR] {mistake}") from None
    result = _ask(arguments, **request)
    _show(context.console, request, _with_changes(result) if request["do"] == "status" else result, arguments.json)
    if unsaved := result.get("unsaved"):
        raise Refused(f"[ERR] These servers could not save their data, and their logs say why: {', '.join(unsaved)}")
    return True


@contextlib.contextmanager
def _refusals() -> Iterator[None]:
    """Turn the errors of a keeper into those of the command line."""
    try:
        yield
    except RuntimeError as error:
        raise Refused(f"[ERR] {printable(str(error))}") from None


def _ask(arguments: argparse.Namespace, do: str, **request: Any) -> Any:
    try:
        with _refusals():
            return background.ask(arguments.port, do, **request)
    except background.NotRunning:
        hints = [
            f"Start some with: {_command('up', '--port', arguments.port)}",
            "If they are running, give the first of their ports as --port.",
        ]
        if do == "fail_over":
            address = next((word for word in arguments.words if ":" in word), Placeholder("host:port"))
            hints.append(f"For any cluster: {_command('switchover', address)}")
        raise Refused(f"[ERR] No servers were started on port {arguments.port}.", hint="\n".join(hints)) from None


def _warn(console: Console, status: dict[str, Any]) -> None:
    for text in status.get("unused_faults", ()):
        console.complain(f"[WARNING] {text[0].upper()}{text[1:]}.")


def _warn_of_open_ports(console: Console, status: dict[str, Any]) -> None:
    if status.get("lacks_password"):
        console.complain(
            "[WARNING] These servers accept other machines without a password. Anyone who can reach their ports can "
            "read and change all data, and stop them. Use them only for tests, in a network that you trust."
        )
    if status.get("has_open_bus"):
        console.complain(
            "[WARNING] The password does not protect the cluster bus of Redis and Valkey. Anyone who can reach its "
            "ports can join the cluster and read published messages. Use --tls or a firewall."
        )


def _show(console: Console, request: dict[str, Any], result: dict[str, Any], as_json: bool) -> None:
    _warn(console, result)
    if "changes" in result and not as_json:
        console.complain(
            "\n".join([*(f"[WARNING] {printable(text)}" for text in result["changes"]), _restart_hint(result)])
        )
    if as_json or request["do"] in ("down", "record") or not show_as_table(console, result):
        for line in lines_of(request, result, as_json=as_json):
            console.line(line)


def show_as_table(console: Console, status: dict[str, Any]) -> bool:
    """Draw a cluster with the CLI's table, if the console has the brief format. Return whether it did."""
    if not console.is_brief or status.get("kind") != "cluster" or not all("id" in node for node in status["nodes"]):
        return False
    console.table(draw(list(map(_member, status["nodes"])), console.width))
    return True


def _member(node: dict[str, Any]) -> Member:
    ranges = [word.partition("-") for word in node["slots"].split() if word[0] != "["]
    state = Piece("running", Tone.GOOD)
    if node["state"] != "running":
        state = Piece(node["state"], Tone.BAD)
    elif node["link"] != "connected":
        state = Piece({"fail": "failed", "fail?": "suspected"}.get(node["link"], node["link"]), Tone.BAD)
    slots = [(int(first), int(last or first)) for first, _, last in ranges]
    return Member(node["address"], node["id"], node["master_id"], slots, state=state)


def runner_of(name: str) -> Callable[[Context, argparse.Namespace], bool]:
    """Return the function for a command."""
    return {"run": run_program, "up": run_up}.get(name, _run_on_servers)
