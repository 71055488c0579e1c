"""The base class of all kinds of sets: clients, faults, time, and the record of commands."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import warnings
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, Unpack

from hashslot import libraries, real_time
from hashslot.connection import Argument
from hashslot.errors import ReplyError, Unsupported, UnusedFault
from hashslot.lifecycle import Options
from hashslot.record import Record
from hashslot.resets import Resettable
from hashslot.roles import Servers
from hashslot.server import Server
from hashslot.server_clocks import FOLLOWERS, ServerClocks

AnyServer = Server | str | int
"""A server, its name, its address or its port."""
_STOP_S: Final = 10.0
_REJOIN_S: Final = 30.0
_LONG_MS: Final = 1_000_000_000
_CENTURY_S: Final = 100 * 365 * 86_400


class ServerSet(Resettable):
    """A set of servers. Use it as a context manager, or call ``start`` and ``stop``."""

    def __init__(self, **options: Unpack[Options]) -> None:
        super().__init__(**options)
        self.sentinel_count = 0
        self.clocks = ServerClocks(lambda: self._data_nodes, self._require_hashslot)
        self._records: list[Record] = []
        self._is_partitioned = False
        self._with_faults: set[Server] = set()
        """The servers with faults of single commands that were not reported on."""
        self._unused_faults: list[str] = []
        """The warnings that are due."""

    def _start_fresh(self) -> None:
        self.clocks.join()
        self._is_partitioned = False
        super()._start_fresh()

    def _variables(self, node: Server) -> dict[str, str] | None:
        return self.clocks.environment(node)

    def _launch(self, nodes: Sequence[Server]) -> None:
        for node in nodes:
            node.pid = 0  # If the start fails, no signal may go to the id of the earlier process.
        super()._launch(nodes)
        self.clocks.update()

    def reset(self) -> None:
        """Return the set to its initial state: empty, without faults, each server in its first role."""
        with self._reporting_faults():
            self._stop_records()
            self._reset_clocks()
            super().reset()

    def _reset_clocks(self) -> None:
        """Undo ``advance``. If a server keeps its time, let the reset restart the servers."""
        self.clocks.join()
        try:
            self.is_disturbed = self.is_disturbed or not self.clocks.update()
        except (ReplyError, Unsupported):  # The test may have left the server in any state.
            self.is_disturbed = True

    def stop(self) -> None:
        """Kill all servers and remove their directories, unless the caller gave one."""
        self.clocks.leave()
        with self._reporting_faults():
            self._stop_records()
            super().stop()

    # Clients and roles --------------------------------------------------------------------------------------

    @abstractmethod
    def client(self, **options: Any) -> Any:
        """Return a redis-py client for the whole set; ``options`` are its arguments."""

    @property
    @abstractmethod
    def url(self) -> str:
        """The URL with which an application finds the set."""

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each server to which clients connect first."""
        return [node.address for node in self.nodes]

    @property
    def environment(self) -> dict[str, str]:
        """Environment variables for an application under test."""
        endpoint = self._endpoint()
        server = endpoint.server
        variables = {
            "REDIS_URL": self.url,
            "REDIS_PLAIN_URL": server.plain_url,
            "REDIS_HOST": server.host,
            "REDIS_PORT": str(server.port),
            "REDIS_NODES": ",".join(self.addresses),
            "REDIS_USERNAME": server.access.application.username,
            "REDIS_PASSWORD": server.password,
            "IOREDIS_OPTIONS": json.dumps(libraries.SETTINGS["ioredis"](endpoint)),
        }
        if self._uses_unix_socket or "unixsocket" in self.directives:
            variables["REDIS_SOCKET"] = str(server.unix_socket)
        if self.certificates is not None:
            variables.update(zip(("REDIS_TLS_CA", "REDIS_TLS_CERT", "REDIS_TLS_KEY"), self.certificates, strict=True))
        return {name: value for name, value in variables.items() if value}

    def url_for(self, library: str) -> str:
        """Return the URL for "redis-py", "django", "ioredis" or "celery". Only Celery has URLs for Sentinels."""
        return libraries.URLS[_known(library)](self._endpoint())

    def settings_for(self, library: str) -> dict[str, Any]:
        """Return the settings for "redis-py", "django" (an entry of CACHES), "ioredis" or "celery"."""
        return libraries.SETTINGS[_known(library)](self._endpoint())

    def _endpoint(self) -> libraries.Endpoint:
        return libraries.Endpoint(next((node for node in self.nodes if node.pid), self.nodes[0]))

    @property
    def masters(self) -> Servers:
        """The current masters, without killed and paused ones."""
        return self._servers(self.master_count, self._writable)

    @masters.setter
    def masters(self, count: int) -> None:
        self.master_count = count

    @property
    def replicas(self) -> Servers:
        """The current replicas, without killed and paused ones."""
        return self._servers(self.replica_count, self._following)

    @replicas.setter
    def replicas(self, count: int) -> None:
        self.replica_count = count

    @property
    def sentinels(self) -> Servers:
        """The Sentinels."""
        return self._servers(self.sentinel_count, lambda: self.nodes[len(self._data_nodes) :])

    def _servers(self, count: int, find: Callable[[], list[Server]]) -> Servers:
        return Servers(count, find if self.nodes else None)

    def _following(self) -> list[Server]:
        masters = self._writable()
        return [node for node in self._reachable() if node not in masters]

    @abstractmethod
    def master_of(self, key: str | bytes | int) -> Server:
        """Return the master that serves a key."""

    def _reachable(self) -> list[Server]:
        return [node for node in self._data_nodes if node.is_reachable]

    def wait_for_replicas(self) -> None:
        """Wait until the replicas have applied all writes so far."""
        goals: dict[str, int] = {}

        def have_caught_up() -> bool:
            infos = {str(node.port): node.info("replication") for node in self._reachable()}
            for info in infos.values():
                if master := infos.get(info.get("master_port", "")):
                    history = master["master_replid"]
                    goal = goals.setdefault(history, int(master["master_repl_offset"]))
                    if info["master_replid"] != history or int(info["slave_repl_offset"]) < goal:
                        return False
            return True

        self.wait_for(have_caught_up, "the replicas to catch up")

    # Faults -------------------------------------------------------------------------------------------------

    def node(self, name: AnyServer | None = None) -> Server:
        """Return the server with this name, address or port: ``"master-1"``, ``"127.0.0.1:7000"``, ``7000``.

        In a set with one server, the argument can be omitted, here and in all faults.
        """
        if name is None and len(self.nodes) == 1:
            return self.nodes[0]
        for node in self.nodes:
            if node is name or str(name) in (node.name, node.address, str(node.port)):
                return node
        known = ", ".join(f"{node.name} ({node.address})" for node in self.nodes)
        problem = "name a server" if name is None else f"no server {name!r}"
        raise LookupError(f"{problem}; there are {known}")

    def kill(self, node: AnyServer | None = None, *, noticed: bool = True) -> Server:
        """Kill a server (SIGKILL), and return it.

        The other servers know this at once, and in a cluster a replica has taken over when this returns. With
        ``noticed=False``, they detect it by themselves, after ``cluster-node-timeout`` or ``down-after-milliseconds``.
        """
        server = self._disturb(node)
        assert self._processes is not None
        self._note_unused_faults([server])
        if server.pid:
            self._processes.kill([server.pid])
        server.pid = 0
        server.is_paused = False
        server.hang_up()
        if noticed:
            self._report_lost([server])
        return server

    def pause(self, node: AnyServer | None = None, *, noticed: bool = False) -> Server:
        """Pause a server's process. Its connections stay open, but it answers nothing until :meth:`resume`.

        ``noticed`` is as for :meth:`kill`.
        """
        server = self._disturb(node)
        self._signal(server, signal.SIGSTOP)
        server.is_paused = True
        if noticed:
            self._report_lost([server])
        return server

    def resume(self, node: AnyServer | None = None) -> Server:
        """Continue a paused server."""
        server = self._disturb(node)
        self._signal(server, signal.SIGCONT)
        server.is_paused = False
        self._bring_up_to_date(server)
        self._rejoin()
        return server

    def restart(self, node: AnyServer | None = None) -> Server:
        """Start a killed server again. Shut down a running one first, so that it saves its data.

        A master that was replaced meanwhile is a replica when this returns, unless the set is partitioned.
        """
        server = self._disturb(node)
        assert self._processes is not None
        if server.pid:
            if server.is_paused:
                self.resume(server)
            self._note_unused_faults([server])
            with contextlib.suppress(OSError, ReplyError):
                server.call("SHUTDOWN", "SAVE", "NOW")  # Without NOW, a replica would take over.
            self._processes.wait([server.pid], _STOP_S)
            self._processes.kill([server.pid])
        self._launch([server])
        self._bring_up_to_date(server)
        self._rejoin()
        if not self._is_partitioned:
            with contextlib.suppress(TimeoutError):  # Other faults may prevent it.
                self.wait_for(self._agrees_on_roles, f"{server!r} to take its role", _REJOIN_S)
        return server

    def partition(self, *groups: AnyServer | Iterable[AnyServer], noticed: bool = True) -> None:
        """Partition the network between groups of servers. Servers that are not named form another group.

        Clients can still reach all servers. ``noticed`` is as for :meth:`kill`.
        """
        self._require_hashslot("partition")
        parts = [list(map(self.node, _members(group))) for group in groups]
        named = [node for part in parts for node in part]
        parts.append([node for node in self.nodes if node not in named])
        self._expect_faults()
        self._is_partitioned = True
        for part in parts:
            others = [node for node in self.nodes if node not in part]
            ports = [port for node in others for port in (node.port, node.bus_port)]
            for node in part:
                if node.is_reachable:
                    self._refuse_peers(node, ports)
        if noticed:
            for part in parts:
                self._report_lost([node for node in self.nodes if node not in part], among=part)

    def delay(self, node: AnyServer | None = None, seconds: float = 0.0) -> Server:
        """Delay all answers of a server. 0 ends the delay."""
        return self._fault("delay", node, "DELAY", _milliseconds(seconds))

    def refuse_connections(self, node: AnyServer | None = None) -> Server:
        """Disconnect all clients of a server, and refuse new ones. Its connections to other servers stay open."""
        return self._fault("refuse_connections", node, "REFUSE-CLIENTS")

    def heal(self) -> None:
        """End all faults except killed servers. Wait until the set is healthy, and the replicas have caught up.

        Raises TimeoutError at once if it is evident that the set needs a killed server for that.
        """
        for node in self.nodes:
            if node.is_paused:
                self.resume(node)
        while self._undo_actions:
            self._undo_actions.pop()()
        self._rejoin()  # Do this before the servers can exchange old FAIL marks.
        self._note_unused_faults(self.nodes)
        for node in self.nodes:
            if node.is_reachable and self.is_hashslot:
                self._heal_one(node)
        self._is_partitioned = False
        self._refuse_lasting_outage()
        self.wait_until_ok()
        self.wait_for_replicas()

    def _refuse_lasting_outage(self) -> None:
        killed = ", ".join(node.name for node in self.nodes if not node.pid)
        try:
            is_lasting = bool(killed) and self._needs_killed_servers()
        except (OSError, ReplyError):  # The wait that follows reports this.
            return
        if is_lasting:
            raise TimeoutError(
                f"the faults are cleared, but the servers cannot recover until you restart one of: {killed}"
            )

    # States -------------------------------------------------------------------------------------------------

    def loading(self, node: AnyServer | None = None) -> Server:
        """Make a server return LOADING, as during the load of a big data set, until :meth:`heal`."""
        return self._fault("loading", node, "LOAD")

    def read_only(self, node: AnyServer | None = None) -> Server:
        """Make a server return READONLY to writes, until :meth:`heal`."""
        return self._fault("read_only", node, "REFUSE-WRITES")

    def out_of_memory(self, node: AnyServer | None = None) -> Server:
        """Make a server return OOM to writes, until :meth:`heal`."""
        server = self._disturb(node)
        for name, value in (("maxmemory-policy", "noeviction"), ("maxmemory", "1")):
            self._set_until_healed(server, name, value)
        return server

    def lagging(self, replica: AnyServer) -> Server:
        """Make a replica stop applying its master's commands until :meth:`heal`. It still answers clients."""
        server = self._disturb(replica)
        _answering(server).call_with_retry("CLIENT", "PAUSE", _LONG_MS, "WRITE")
        self._undo_actions.append(partial(_call_if_reachable, server, "CLIENT", "UNPAUSE"))
        return server

    # Faults of single commands ------------------------------------------------------------------------------

    def lose_reply(
        self,
        node: AnyServer | None = None,
        *,
        count: int = 1,
        command: str | None = None,
        key: str | bytes | None = None,
    ) -> Server:
        """Make a server execute the next write and close the client's connection instead of replying.

        The fault hits ``count`` commands, and only those with the name ``command`` and the ``key``, if these are given.
        The server is ``node``, or else the master of the key, or else the only master.
        """
        return self._inject_command_fault("lose_reply", node, count, command, key, "")

    def fail_next(
        self,
        error: str = "ERR injected fault",
        *,
        node: AnyServer | None = None,
        count: int = 1,
        command: str | None = None,
        key: str | bytes | None = None,
    ) -> Server:
        """Make a server refuse the next command with an error. The other arguments are as for :meth:`lose_reply`."""
        return self._inject_command_fault("fail_next", node, count, command, key, error)

    def slow_next(
        self,
        seconds: float,
        *,
        node: AnyServer | None = None,
        count: int = 1,
        command: str | None = None,
        key: str | bytes | None = None,
    ) -> Server:
        """Make a server run the next command, and reply late. The other arguments are as for :meth:`lose_reply`."""
        return self._inject_command_fault("slow_next", node, count, command, key, _milliseconds(seconds))

    def _inject_command_fault(
        self,
        fault: str,
        node: AnyServer | None,
        count: int,
        command: str | None,
        key: str | bytes | None,
        value: Argument,
    ) -> Server:
        self._require_hashslot(fault)
        if count < 1:
            raise ValueError("a fault must affect at least one command")
        if node is None and key is None and self.master_count > 1:
            raise ValueError("there are several masters: name a node or a key")
        server = self._disturb(self.master_of(key or "") if node is None else node)
        name = "|".join((command or "").split())
        keys = () if key is None else (key,)
        _answering(server).call("DEBUG", "FAULT", fault.replace("_", "-"), value, count, name, *keys)
        self._with_faults.add(server)
        return server

    def report_unused_faults(self) -> None:
        """Warn about each per-command fault that never matched. ``reset`` and ``stop`` do so too."""
        self._note_unused_faults(self.nodes)
        texts, self._unused_faults = self._unused_faults, []
        for text in texts:
            warnings.warn(text, UnusedFault, stacklevel=2)

    @contextlib.contextmanager
    def _reporting_faults(self) -> Iterator[None]:
        """Report unused faults after a block that ends them. A warning may be an error, and must not stop the block."""
        self._note_unused_faults(self.nodes)
        yield
        self.report_unused_faults()

    def _note_unused_faults(self, nodes: Iterable[Server]) -> None:
        for node in [node for node in nodes if node in self._with_faults]:
            self._with_faults.remove(node)
            with contextlib.suppress(OSError, ReplyError):  # The test may have left the server in any state.
                if node.is_reachable and self._inspect([node]):
                    for fault, name, key in node.call_with_retry("DEBUG", "FAULT", "UNUSED"):
                        given = {"command": name.decode().replace("|", " ").upper(), "key": key}
                        arguments = ", ".join(f"{option}={value!r}" for option, value in given.items() if value)
                        method = fault.decode().replace("-", "_")
                        self._unused_faults.append(
                            f"the fault {method}({arguments}) on {node!r} has not affected any command"
                        )

    # Time and the record ------------------------------------------------------------------------------------

    def advance(self, seconds: float) -> None:
        """Move the clocks of all servers forward: keys expire, and blocking commands time out.

        The servers' timeouts for one another do not run out, so no failover follows. The test's own clock
        stays; ``Clock`` moves that too.
        """
        self._require_hashslot("advance")
        # A key lives through its last millisecond, which must be over after advance(its TTL).
        by_ms = _milliseconds(seconds) + (0 if FOLLOWERS.setting().runs else 1)
        self.clocks.ahead_ms = _milliseconds((self.clocks.ahead_ms + by_ms) / 1000)
        real_time.sleep(0.001)
        if not self.clocks.update():
            raise RuntimeError("a server has not set its clock: it is busy, has paused its clients, or has exited")

    def record(self) -> Record:
        """Start recording the commands that clients send to masters and replicas."""
        self._require_hashslot("record")
        record = Record(self._data_nodes, self._end_record)
        self._records.append(record)
        for node in self._reachable():
            node.call_with_retry("DEBUG", "FAULT", "RECORD", 1)
        return record

    def keys_without_expiry(self, pattern: str | bytes = "*") -> list[bytes]:
        """Return the keys of all masters and databases that match a pattern and never expire, sorted."""
        found = []
        for master in self._writable():
            server = master.twin()  # The control connection stays in database 0.
            try:
                for database in server.info("keyspace"):
                    server.call("SELECT", database.removeprefix("db"))
                    found += [key for key in server.call("KEYS", pattern) if self._time_to_live(server, key) == -1]
            finally:
                server.hang_up()
        return sorted(found)

    def _time_to_live(self, server: Server, key: bytes) -> int:
        return int(server.call("TTL", key))

    def _stop_records(self) -> None:
        for record in list(self._records):
            record.stop()

    def _end_record(self, record: Record) -> None:
        self._records.remove(record)
        if not self._records:
            for node in self._reachable():
                with contextlib.suppress(OSError, ReplyError):  # The test may have left the server in any state.
                    node.call_with_retry("DEBUG", "FAULT", "RECORD", 0)

    def _bring_up_to_date(self, server: Server) -> None:
        """Send a server the clock and recording settings that it missed while it was killed or paused."""
        self.clocks.update()
        if server in self._data_nodes and self._records:
            server.call_with_retry("DEBUG", "FAULT", "RECORD", 1)

    # Implementation of faults -------------------------------------------------------------------------------

    def _expect_faults(self) -> None:
        """Note that emptying the servers is no longer enough for a reset."""
        self.is_disturbed = True

    def _disturb(self, node: AnyServer | None) -> Server:
        self._expect_faults()
        return self.node(node)

    def _fault(self, name: str, node: AnyServer | None, *arguments: str | int) -> Server:
        self._require_hashslot(name)
        server = self._disturb(node)
        _answering(server).call_with_retry("DEBUG", "FAULT", *arguments)
        return server

    def _set_until_healed(self, server: Server, name: str, value: Argument) -> None:
        before = _answering(server).call_with_retry("CONFIG", "GET", name)[1]
        server.call_with_retry("CONFIG", "SET", name, value)
        self._undo_actions.append(partial(_call_if_reachable, server, "CONFIG", "SET", name, before))

    def _agrees_on_roles(self) -> bool:
        """Return False while a server has a role that the others will take from it."""
        return True

    def _needs_killed_servers(self) -> bool:
        """Return True only if the running servers can never become healthy by themselves."""
        return False

    def _refuse_peers(self, node: Server, ports: list[int]) -> None:
        node.call_with_retry("DEBUG", "FAULT", "REFUSE-PEERS", *ports)

    def _heal_one(self, node: Server) -> None:
        node.call_with_retry("DEBUG", "FAULT", "HEAL")

    @abstractmethod
    def _report_lost(self, lost: list[Server], among: Sequence[Server] | None = None) -> None:
        """Tell all servers, or those in ``among``, that other servers are lost."""

    @abstractmethod
    def _rejoin(self) -> None:
        """Tell all servers that lost servers may be back."""

    def _signal(self, server: Server, number: int) -> None:
        assert self._processes is not None
        self.find_ended()
        if not server.pid:
            raise RuntimeError(f"{server!r} does not run")
        os.kill(server.pid, number)


def _members(group: AnyServer | Iterable[AnyServer]) -> Iterable[AnyServer]:
    return [group] if isinstance(group, str) or not isinstance(group, Iterable) else group


def _answering(server: Server) -> Server:
    if not server.is_reachable:
        raise RuntimeError(f"{server!r} {'is paused' if server.pid else 'does not run'}")
    return server


def _call_if_reachable(server: Server, *command: Argument) -> None:
    if server.is_reachable:
        server.call_with_retry(*command)


def _milliseconds(seconds: float) -> int:
    if not 0 <= seconds <= _CENTURY_S:
        raise ValueError(f"{seconds:g} seconds are not between 0 and 100 years")
    return round(seconds * 1000)


def _known(library: str) -> str:
    if library.lower() not in libraries.URLS:
        raise LookupError(f"no library {library!r}; there are {', '.join(libraries.URLS)}")
    return library.lower()
