"""Sets of servers that keep running after the command that started them. Each set has a keeper process.

The keeper owns the set, is identified by its first port, and serves the CLI's requests for status, faults and
shutdown (see ``ask`` and ``new_keeper``). Requests and responses are single lines of JSON on a Unix socket that only
the user who started the set can reach. The keeper's control port (control_port.py) is another client of that socket.
Lines that explain a long wait may come before a response.

The servers exit with the keeper, and the keeper exits with its parent unless the parent has released it. If the set
was given a directory, the servers save their data there on exit and load it at the next start.
"""

from __future__ import annotations

import contextlib
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
import warnings
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

from hashslot import real_time
from hashslot.access import Login
from hashslot.cluster_views import parse_nodes
from hashslot.clusters import Cluster
from hashslot.connection import socket_address
from hashslot.control_port import ControlPort
from hashslot.errors import ReplyError, Unsupported, UnusedFault
from hashslot.listening import lacks_password, with_addresses
from hashslot.local_commands import command_of, printable
from hashslot.persistent import PersistentCluster, PersistentNode, PersistentSentinel, PersistentShard
from hashslot.ports import PortsTaken
from hashslot.processes import python_command
from hashslot.published import PublishedCluster, split_announce
from hashslot.record import Record
from hashslot.replicated import Sentinel
from hashslot.server import Server
from hashslot.server_set import ServerSet
from hashslot.shard import Shard
from hashslot.single import Node
from hashslot.waits import Wait, report, reporting_to

_KINDS: Final[dict[str, tuple[Callable[..., ServerSet], ...]]] = {
    "cluster": (Cluster, PersistentCluster),
    "sentinel": (Sentinel, PersistentSentinel),
    "shard": (Shard, PersistentShard),
    "single": (Node, PersistentNode),
}
NAMES: Final = {
    "cluster": "A cluster",
    "sentinel": "A master with Sentinels",
    "shard": "A shard with plain ports",
    "single": "A single server",
}
_FAILURES: Final = (ReplyError, OSError, LookupError, RuntimeError, Unsupported, ValueError)
_UNINTERRUPTED: Final = ("reset", "down")
"""The requests that start or stop the whole set, and therefore always run to their end."""
_INTERRUPTING: Final = {"reset": "reset", "down": "down", "report": "the exit of the program"}
"""The requests that end a waiting one, with their names for its error."""
_KEEPER_FIRST_S: Final = 3.0
"""The extra time before a client explains its wait for a keeper, which usually explains it better."""
_ABANDONED_AFTER_S: Final = 3.0
"""The time that a request gets although its client has hung up. netcat does that, and still reads the reply."""


class NotRunning(Exception):
    """The error for a port without a keeper."""


# Functions for the command line


def ask(
    port: int, do: str, *, timeout_s: float | None = None, client: socket.socket | None = None, **arguments: Any
) -> Any:
    """Send a request to the keeper of the set on ``port``. Return its result. Raises RuntimeError if it refuses.

    If the request is on behalf of a ``client``, the keeper learns when that client hangs up.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as channel:
        channel.settimeout(timeout_s)
        try:
            with socket_address(_directory() / f"{port}.socket") as address:
                channel.connect(address)
        except OSError:
            raise NotRunning(port) from None
        channel.sendall(_line({"do": do, **arguments}))
        if client is not None and channel not in select.select([channel, client], [], [])[0] and _has_hung_up(client):
            channel.shutdown(socket.SHUT_WR)
        with channel.makefile("rb") as replies:
            return _result(replies, f"the supervisor process of port {port} to answer", timeout_s)


def started_s(port: int) -> float:
    """Return the Unix time at which the set on ``port`` was started."""
    return (_directory() / f"{port}.socket").stat().st_mtime


def directory_of(port: int) -> Path:
    """Return the directory of the set on ``port``, without waiting for its keeper."""
    return (_directory() / f"{port}.directory").readlink()


def ports_with(directory: Path) -> list[int]:
    """Return the first ports of the sets that were started with a directory, even if it has been deleted since."""
    ports = []
    for link in _directory().glob("*.directory"):
        with contextlib.suppress(OSError):  # The set has just stopped.
            if link.readlink() == directory:
                ports.append(int(link.stem))
    return ports


def _has_hung_up(peer: socket.socket) -> bool:
    """Return whether the peer has stopped sending. It may still read."""
    try:
        return bool(select.select([peer], [], [], 0)[0]) and not peer.recv(1, socket.MSG_PEEK)
    except OSError:
        return True


@contextlib.contextmanager
def new_keeper(request: dict[str, Any], *, stays: bool) -> Iterator[Any]:
    """Start a keeper with its set, and provide the status of the set. Unless it ``stays``, it ends with the block."""
    with open(_directory() / "keepers.log", "ab") as log:
        keeper = subprocess.Popen(
            python_command("hashslot.background"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            cwd="/",
            start_new_session=True,
        )
    assert keeper.stdin is not None and keeper.stdout is not None
    is_released = False
    try:
        with keeper.stdin as requests, keeper.stdout as replies:
            requests.write(_line(request))
            requests.flush()
            yield _result(replies, "the servers to start")
            if stays:
                is_released = True
                requests.write(b"\n")
    finally:
        if not is_released:
            Wait("the servers to stop").until(partial(_has_exited_within, keeper))


def _has_exited_within(process: subprocess.Popen[bytes], seconds: float) -> bool:
    with contextlib.suppress(subprocess.TimeoutExpired):
        process.wait(seconds)
    return process.returncode is not None


def _result(replies: IO[bytes], what: str, timeout_s: float | None = None) -> Any:
    if not Wait(what, extra_s=_KEEPER_FIRST_S).until_readable(replies.fileno(), timeout_s or float("inf")):
        raise TimeoutError("timed out")
    while "waiting" in (answer := json.loads(replies.readline() or b'{"error": "the supervisor process has exited"}')):
        report(printable(answer["waiting"]))
    if "error" in answer:
        raise RuntimeError(answer["error"])
    return answer["result"]


def _directory() -> Path:
    """Return the directory of the sockets. Only this user may access it."""
    directory = Path(tempfile.gettempdir()) / f"hashslot-{os.getuid()}"
    directory.mkdir(mode=0o700, exist_ok=True)
    status = directory.lstat()
    if status.st_uid != os.getuid() or status.st_mode & 0o077:
        raise PermissionError(f"{directory} must be accessible only to you")
    return directory


# The keeper


class Keeper:
    """The owner of a set, which answers requests until the set is stopped."""

    def __init__(self, kind: str, bind: str, announce: str | None, control_port: int, **options: Any) -> None:
        self.kind = kind
        self.options = {**options, "bind": bind, "announce": announce, "control_port": control_port}
        host, published_ports = split_announce(announce)
        new_set = _KINDS[kind][options["directory"] is not None]
        if published_ports:
            if new_set is not Cluster:
                raise ValueError("--announce takes ports only for --cluster without --directory.")
            new_set = partial(PublishedCluster, published_ports)
        self.servers = new_set(**with_addresses(kind, options, bind, host))
        self._control: ControlPort | None = None
        self._warnings: list[str] = []
        """The faults that never matched, until a client is told about them."""
        self._record: Record | None = None
        self._queue: deque[tuple[socket.socket, dict[str, Any]]] = deque()
        """The requests that wait for their turn, each with its connection."""

    def open_control_port(self) -> ControlPort:
        """Open the control port for the started servers. It needs a password if they do, because it tells theirs."""
        first = self.servers.nodes[0]
        logins = (first.access.application, first.access.operator, Login(None, self.options.get("sentinel_password")))
        login = next((login for login in logins if login.password), Login())
        address = self.options["bind"], self.options["control_port"]
        self._control = ControlPort(
            *address, login, first._listening_port, partial(_ask_own_keeper, first._listening_port)
        )
        self.options["control_port"] = self._control.port
        return self._control

    def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """Carry out a request, and return its result or error.

        A result lists the faults that never matched. If the client cannot show them, they wait for one that can.
        """
        shows_warnings = request.pop("shows_warnings", True) and request["do"] != "options"
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", UnusedFault)
            reports = request["do"] in ("heal", "down", "report")
            answer = self._answer(request)
            if reports:
                self.servers.report_unused_faults()
        self._warnings += [str(warning.message) for warning in caught if warning.category is UnusedFault]
        if self._warnings and shows_warnings and "result" in answer:
            answer["result"]["unused_faults"], self._warnings = self._warnings, []
        return answer

    def _answer(self, request: dict[str, Any]) -> dict[str, Any]:
        try:
            self.servers.find_ended()
            do, needs_status = request.pop("do"), request.pop("needs_status", True)
            if do not in ("reset", "down"):
                self.servers._follow_failovers()
            before = {fault: fault.state for fault in self.servers.faults}
            match do:
                case "status" | "down" | "report":
                    pass
                case "options":
                    return {"result": {"kind": self.kind, **self.options}}
                case "up":
                    for node in self.servers.nodes:
                        if not node.pid:
                            self.servers.restart(node)
                    self.servers.wait_until_ok()
                case "record":
                    return {"result": self._use_record(request["action"])}
                case _:
                    self._call(do, **request)
            begun = [fault for fault in self.servers.faults if fault not in before]
            ended = [fault for fault, state in before.items() if fault.state != state]
            hit = list(dict.fromkeys(server.name for fault in begun or ended for server in fault.servers))
            return {"result": {**self.status(), "hit": hit} if needs_status else {}}
        except _FAILURES as failure:
            return {"error": str(failure.args[0] if isinstance(failure, LookupError) else failure)}
        except Exception as bug:  # No request may end the servers.
            traceback.print_exc()
            return {"error": f"{bug!r}; see {_directory() / 'keepers.log'}"}

    def _call(self, method: str, words: list[Any], node_of: str | None = None, **options: Any) -> None:
        """Call a method of the set. With ``node_of``, this key chooses its server."""
        if not hasattr(self.servers, method):
            raise ValueError(f"{NAMES[self.kind]} does not have this fault.")
        if node_of is not None:
            words = [self._server_for(method, node_of, options), *words[1:]]
        getattr(self.servers, method)(*words, **options)

    def _server_for(self, method: str, key: str, options: dict[str, Any]) -> Server:
        """Return the master of a key, or a replica of it for ``lagging``.

        A command that ends a fault means the master that this fault has hit, not its healthy successor.
        """
        servers = self.servers
        if method == "resume":
            if paused := servers._masters_hit(key, "pause"):
                return paused[-1]
            raise ValueError("No master of this key is paused.")
        if method == "restart" and (former := servers.former_master_of(key)):
            return former
        if method == "delay" and not options["seconds"] and (delayed := servers._masters_hit(key, "delay")):
            return delayed[-1]
        master = servers.master_of(key)
        if method != "lagging":
            return master
        replicas = servers.replicas_of(master) if isinstance(servers, Cluster) else servers.replicas
        if not replicas:
            raise ValueError(f"{master!r} has no running replica")
        return replicas[0]

    def _use_record(self, action: str) -> dict[str, Any]:
        if action != "show" and self._record is not None:
            self._record.stop()
        if action == "start":
            self._record = self.servers.record()
        if self._record is None:
            raise ValueError("Nothing is being recorded. Start with: redis-cluster-cli record start")
        commands = [
            {
                "text": str(command),
                "name": command.name,
                "arguments": _texts(command.shown_words[1:]),
                "keys": _texts(command.keys),
                "time": command.time,
                "server": command.server.address,
                "database": command.database,
                "cluster_problem": command.cluster_problem,
            }
            for command in self._record.commands
        ]
        persistent_keys = _texts(self.servers.keys_without_expiry())
        return {"commands": commands, "round_trips": self._record.round_trips, "keys_without_expiry": persistent_keys}

    def status(self) -> dict[str, Any]:
        """Return the status of the set, as ``status --json`` prints it."""
        nodes: list[dict[str, Any]] = [
            {
                "name": node.name,
                "address": node.address,
                "port": node.port,
                "pid": node.pid or None,
                "state": "paused" if node.is_paused else "running" if node.pid else "stopped",
                "directory": str(node.directory),
            }
            for node in self.servers.nodes
        ]
        roles = _cluster_roles(self.servers) if isinstance(self.servers, Cluster) else _replication_roles(self.servers)
        for node in nodes:
            node.update(roles.get(node["port"], {}))
            if isinstance(self.servers, Shard):
                node["plain_port"] = self.servers.plain(node["name"]).port
        environment: dict[str, str] = {}
        with contextlib.suppress(*_FAILURES):  # There is no master at the moment.
            environment = self.servers.environment
        assert self._control is not None
        host = self.servers.nodes[0].netloc.rpartition(":")[0]
        login = Login(None, self._control.login.password)
        environment["HASHSLOT_CONTROL_URL"] = f"redis://{login.in_url}{host}:{self._control.port}"
        ports = {"port": self.servers.nodes[0]._listening_port, "control_port": self._control.port}
        faults = [
            {
                "fault": command_of(fault.name),
                "nodes": [server.name for server in fault.servers],
                "state": fault.state,
                "slot": fault.slot,
                "error": fault.error or None,
            }
            for fault in self.servers.faults
        ]
        status = {"kind": self.kind, **ports, "environment": environment, "nodes": nodes, "faults": faults}
        if isinstance(self.servers, Cluster) and self.servers._has_open_bus:
            status["has_open_bus"] = True
        if lacks_password(self.options):
            status["lacks_password"] = True
        return status

    def serve(self, listener: socket.socket, withdraw: Callable[[], None]) -> None:
        """Answer requests until one of them stops the set.

        ``withdraw`` removes the socket before the last answer, so that the client's next request finds no keeper
        rather than one that is exiting.
        """
        is_up = True
        while is_up:
            while not self._queue:
                self._receive(listener)
            channel, request = self._queue.popleft()
            self.servers.while_waiting = partial(
                self._yield_to_others, listener, channel, request["do"], real_time.monotonic()
            )
            explain = partial(self._explain_wait, channel if request.pop("shows_waits", True) else None)
            with channel, contextlib.suppress(OSError, ValueError), reporting_to(explain):
                if request["do"] not in _UNINTERRUPTED:
                    channel.send(b"")  # This fails if Ctrl-C has ended the CLI while its request was queued.
                is_up = request["do"] != "down"
                answer = self.answer(request)
                if not is_up:
                    assert self._control is not None
                    self._control.stop_listening()
                    self.servers.stop()
                    if (unsaved := getattr(self.servers, "unsaved", None)) and "result" in answer:
                        answer["result"]["unsaved"] = unsaved
                    withdraw()
                channel.sendall(_line(answer))

    def _explain_wait(self, channel: socket.socket | None, text: str) -> None:
        """Tell the client of the current request, and those whose requests wait behind it."""
        messages = [
            (other, f"{text} (for an earlier command)")
            for other, request in self._queue
            if request.get("shows_waits", True)
        ]
        for receiver, message in [(channel, text), *messages]:
            if receiver is not None:
                with contextlib.suppress(OSError):
                    receiver.sendall(_line({"waiting": message}))

    def _receive(self, listener: socket.socket) -> None:
        channel, _ = listener.accept()
        try:
            with channel.makefile("rb") as stream:
                self._queue.append((channel, json.loads(stream.readline())))
        except (OSError, ValueError):
            channel.close()

    def _yield_to_others(self, listener: socket.socket, channel: socket.socket, current: str, since_s: float) -> None:
        """Raise RuntimeError if the current request holds up one that ends it, or any while its own client is gone.

        ``heal`` after an unnoticed ``kill``, for example, waits for the node timeout. The test that sent it may time
        out long before, and neither the next test nor the end of ``run`` must wait for it.
        """
        if current in _UNINTERRUPTED:
            return
        while select.select([listener], [], [], 0)[0]:
            self._receive(listener)
        for _, request in self._queue:
            if cause := _INTERRUPTING.get(request["do"]):
                raise RuntimeError(f"the command was still waiting for its effect when {cause} ended it")
        if self._queue and real_time.monotonic() > since_s + _ABANDONED_AFTER_S and _has_hung_up(channel):
            raise RuntimeError("the command was still waiting for its effect when its client hung up")


def _ask_own_keeper(port: int, **request: Any) -> Any:
    try:
        return ask(port, shows_waits=False, **request)  # RESP has one reply for each request.
    except (NotRunning, OSError):
        raise RuntimeError("the supervisor process cannot be reached") from None


def _line(message: dict[str, Any]) -> bytes:
    return json.dumps(message).encode() + b"\n"


def _texts(words: Iterable[bytes]) -> list[str]:
    return [word.decode(errors="backslashreplace") for word in words]


def _reachable(servers: ServerSet) -> Iterable[Server]:
    return [node for node in servers.nodes if node.is_reachable]


def _cluster_roles(servers: ServerSet) -> dict[int, dict[str, Any]]:
    """Return role, slots and state of each node by port, from the first node that knows of all failovers."""
    views = []
    for node in _reachable(servers):
        with contextlib.suppress(ReplyError, OSError):
            views.append(parse_nodes(node.call("CLUSTER", "NODES").decode()))
    roles = {}
    ports = {node.bus_port: node.port for node in servers.nodes}
    newest = max(views, key=lambda lines: sum(line.epoch for line in lines if line.slots), default=[])
    for line in [line for line in newest if line.bus_port in ports]:
        failure_flags = [flag for flag in line.flags if flag not in ("myself", "master", "slave")]
        roles[ports[line.bus_port]] = {
            "id": line.id,
            "role": "master" if line.master == "-" else "replica",
            "master_id": None if line.master == "-" else line.master,
            "slots": " ".join(line.slots),
            "link": ",".join(failure_flags) or line.link,
        }
    return roles


def _replication_roles(servers: ServerSet) -> dict[int, dict[str, Any]]:
    roles: dict[int, dict[str, Any]] = {}
    for node in _reachable(servers):
        with contextlib.suppress(ReplyError, OSError, LookupError):
            if node.name.startswith("sentinel"):
                roles[node.port] = {"role": "sentinel"}
                continue
            info = node.info("replication")
            is_replica = info["role"] == "slave"
            is_replaced = not is_replica and node is not servers.master_of("")
            roles[node.port] = {
                "role": "replica" if is_replica else "replaced master" if is_replaced else "master",
                "link": info.get("master_link_status", "up"),
            }
    return roles


def _end_unless_released() -> None:
    """End the keeper if its standard input closes without a further line."""
    if os.read(0, 1):
        return
    while True:  # Python drops an exception that a signal raises in a finalizer.
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        real_time.sleep(1)


def _exit_once(*_: object) -> None:
    """Exit, unless an earlier signal's exit is still stopping the servers."""
    handled = sys.exception()
    while handled is not None and not isinstance(handled, SystemExit):
        handled = handled.__context__
    if handled is None:
        sys.exit(0)


def main() -> None:
    """Start the set that standard input describes, write its status to standard output, and keep it."""
    signal.signal(signal.SIGTERM, _exit_once)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        _keep()
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)  # The fork server is stopped at the exit.


def _keep() -> None:
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    request = json.loads(sys.stdin.buffer.readline())
    threading.Thread(target=_end_unless_released, daemon=True).start()

    def explain_wait(text: str) -> None:
        replies.write(_line({"waiting": text}))
        replies.flush()

    with contextlib.ExitStack() as end, socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        try:
            keeper = Keeper(**request)
            with reporting_to(explain_wait):
                end.enter_context(keeper.servers)
            path = _directory() / f"{keeper.servers.nodes[0]._listening_port}.socket"
            link = path.with_suffix(".directory")
            files = end.enter_context(contextlib.ExitStack())
            for file in (path, link):
                files.callback(file.unlink, missing_ok=True)
                file.unlink(missing_ok=True)
            link.symlink_to(str(keeper.servers.directory))
            with socket_address(path) as address:
                listener.bind(address)
            listener.listen(socket.SOMAXCONN)
            end.callback(keeper.open_control_port().close)
            answer: dict[str, Any] = {"result": keeper.status()}
            if isinstance(keeper.servers, PersistentCluster) and keeper.servers.has_added_nodes:
                answer["result"]["has_added_nodes"] = True
        except _FAILURES as failure:
            hint = ". Choose other ports; --port 0 finds free ones." if isinstance(failure, PortsTaken) else ""
            answer = {"error": f"{failure}{hint}"}
            signal.signal(signal.SIGTERM, signal.SIG_IGN)  # The keeper ends anyway, and must clean up.
        end.callback(signal.signal, signal.SIGTERM, signal.SIG_IGN)
        with contextlib.suppress(OSError), replies:
            replies.write(_line(answer))
        if "result" in answer:
            keeper.serve(listener, files.close)
