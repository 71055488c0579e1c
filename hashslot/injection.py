"""Injects faults into the processes, the network and the commands of a server set, and ends them with ``heal``."""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import warnings
from abc import abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial, wraps
from typing import Any, Final, TypeVar, Unpack, cast

from hashslot.connection import Argument, as_bytes
from hashslot.errors import FaultError, ReplyError, Unsupported, UnusedFault
from hashslot.faults import Fault, FaultLog
from hashslot.lifecycle import PATIENCE_S, Options
from hashslot.server import Server, successors_among
from hashslot.slots import key_slot
from hashslot.topology import AnyServer, Topology

_STOP_S: Final = 10.0
_REJOIN_S: Final = 60.0
_LONG_MS: Final = 1_000_000_000
_CENTURY_S: Final = 100 * 365 * 86_400
_OF_PROCESS: Final = (
    *("pause", "delay", "refuse_connections", "loading", "read_only", "out_of_memory", "lagging"),
    *("lose_reply", "fail_next", "slow_next"),
)
"""The faults that end with the server's process."""
_BLOCKING_DELAY_S: Final = 5.0
"""The delay at which the requests of other servers begin to time out, as if the server refused connections."""
_OUT_OF_MEMORY: Final = {"maxmemory-policy": b"noeviction", "maxmemory": b"1"}
_Method = TypeVar("_Method", bound=Callable[..., Any])


def exclusive(method: _Method) -> _Method:
    """Make a method of a set run between the moves of a slot that moves back and forth."""

    @wraps(method)
    def locked(self: FaultInjection, *arguments: Any, **options: Any) -> Any:
        with self._lock:
            return method(self, *arguments, **options)

    return cast(_Method, locked)


class FaultInjection(Topology):
    """The part of ``ServerSet`` that injects faults and ends them."""

    def __init__(self, **options: Unpack[Options]) -> None:
        super().__init__(**options)
        self._lock = threading.RLock()
        self._forget_faults()
        self._with_faults: set[Server] = set()
        """The servers with faults of single commands that were not reported on."""
        self._unused_faults: list[str] = []
        """The warnings that are due."""

    def _forget_faults(self) -> None:
        self._faults = FaultLog()
        self._sides: list[list[Server]] = []
        """The groups of the current network partition."""
        self._noticed: set[Fault] = set()
        """The faults of which the other servers were told."""
        self._served: dict[Fault, int] = {}
        """The slots that a server had as a master when it was killed, paused or delayed, as a bit mask."""
        self._delays: dict[Server, float] = {}
        self._memory_settings: dict[Server, dict[str, bytes]] = {}
        """The settings that ``out_of_memory`` has replaced."""

    def _start_fresh(self) -> None:
        self._stop_threads()
        self._forget_faults()
        super()._start_fresh()

    def _launch(self, nodes: Sequence[Server]) -> None:
        for node in nodes:
            node.pid = 0  # If the start fails, no signal may go to the id of the earlier process.
        super()._launch(nodes)

    # Faults -------------------------------------------------------------------------------------------------

    @property
    def faults(self) -> list[Fault]:
        """The faults since the last reset, oldest first. Each has its state, and the servers that it has hit."""
        return list(self._faults.entries)

    def former_master_of(self, key: str | bytes) -> Server | None:
        """Return the killed or paused server that was the master of a key most recently, if there is one."""
        return next(reversed(self._masters_hit(key, "kill", "pause")), None)

    def _masters_hit(self, key: str | bytes, *faults: str) -> list[Server]:
        """Return the servers that were masters of a key when one of these active faults began, oldest first."""
        slot = key_slot(as_bytes(key))
        return [fault.servers[0] for fault in self._faults.active(*faults) if self._served[fault] >> slot & 1]

    @exclusive
    def kill(self, node: AnyServer | None = None, *, noticed: bool = True) -> Server:
        """Kill a server (SIGKILL), and return it.

        The other servers are told at once. If they can promote a replica, they have done so when this method returns.
        With ``noticed=False``, they must detect the failure themselves, which takes ``cluster-node-timeout`` or
        ``down-after-milliseconds``.
        """
        server = self._disturb(node)
        assert self._processes is not None
        self._note_unused_faults([server])
        if server.pid:
            slots = self._served_slots(server)
            self._processes.kill([server.pid])
            self._note_death(server, slots)
        if noticed:
            self._noticed.update(self._faults.active("kill", on=server))
            self._tell_others(server)
        return server

    def _note_death(self, server: Server, slots: int) -> None:
        server.pid = 0
        server.is_paused = False
        server.hang_up()
        self._end_faults_of_process(server)
        self._served[self._faults.add(Fault("kill", [server]))] = slots

    def _end_faults_of_process(self, server: Server) -> None:
        self._faults.end(*self._faults.active(*_OF_PROCESS, on=server))
        self._delays.pop(server, None)

    def find_ended(self) -> dict[Server, int]:
        """Return the exit statuses of servers that exited unexpectedly. They count as killed from now on."""
        ended = super().find_ended()
        for server in ended:
            self._note_death(server, self._served_slots(server))
        return ended

    def _served_slots(self, server: Server) -> int:
        """Return the slots that a server has as a master, as a bit mask. One that cannot tell may have all."""
        for pause in self._faults.active("pause", on=server):
            return self._served[pause]
        with contextlib.suppress(OSError, ReplyError, Unsupported):  # The server may reject the test's clock.
            if server.is_reachable and server in self._data_nodes and self._inspect([server]):
                return -1 if server.info("replication")["role"] == "master" else 0
        return -1 if server in self._data_nodes else 0

    def _tell_others(self, lost: Server) -> None:
        self._report_lost([lost], self._side_of(lost))
        self._follow_failovers()

    @exclusive
    def pause(self, node: AnyServer | None = None, *, noticed: bool = False) -> Server:
        """Pause a server's process. Its connections stay open, but it answers nothing until :meth:`resume`.

        ``noticed`` is as for :meth:`kill`.
        """
        server = self._disturb(node)
        slots = self._served_slots(server)
        self._signal(server, signal.SIGSTOP)
        if not server.is_paused:
            self._served[self._faults.add(Fault("pause", [server]))] = slots
        server.is_paused = True
        if noticed:
            self._noticed.update(self._faults.active("pause", on=server))
            self._tell_others(server)
        return server

    @exclusive
    def resume(self, node: AnyServer | None = None) -> Server:
        """Continue a paused server."""
        server = self._disturb(node)
        stops = self._faults.active("pause", on=server)
        self._continue(server)
        self._take_back(server, stops)
        return server

    def _continue(self, server: Server) -> None:
        self._signal(server, signal.SIGCONT)
        server.is_paused = False
        self._faults.end(*self._faults.active("pause", on=server))
        self._bring_up_to_date(server)

    @exclusive
    def restart(self, node: AnyServer | None = None) -> Server:
        """Start a server again. If it is still running, this method first shuts it down, so that it saves its data.

        The method waits until the server has its proper role and data. If the server was a master and a replica has
        taken over, the method waits until the server is a replica. For a replica, it waits for the sync, unless the
        master cannot send the data. The method raises TimeoutError if the wait takes over a minute.

        The restart ends the faults of this server, but not a network partition. During a partition, the method waits
        only until the server has started.
        """
        server = self._disturb(node)
        self.find_ended()
        stops = self._faults.active("kill", on=server)
        with self._faults.during(Fault("restart", [server])):
            if server.pid:
                self._shut_down(server)
            self._launch([server])
            self._faults.end(*stops)
            self._bring_up_to_date(server)
            self._restore_memory_settings(server)  # A Sentinel may have had it write them to its file.
            self._take_back(server, stops)
        return server

    def _take_back(self, server: Server, stops: list[Fault]) -> None:
        """Give a server its place in the set again, after these faults have stopped it."""
        self._rejoin()
        self._wait_for_role(server)

    def _shut_down(self, server: Server) -> None:
        """Stop a server with its data saved. Raises ReplyError if it cannot save, and leaves it running then."""
        assert self._processes is not None
        if server.is_paused:
            self.resume(server)
        self._note_unused_faults([server])
        if self._faults.active("loading", on=server):  # A server that is loading does not save.
            self._heal_one(server)
            self._bring_up_to_date(server)
        try:
            server.call("SHUTDOWN", "SAVE", "NOW")  # Without NOW, a replica would take over.
        except ReplyError as refusal:
            if "Errors trying to SHUTDOWN" in refusal.text:
                raise
        except OSError:
            pass
        self._processes.wait([server.pid], _STOP_S, f"{server!r} to exit")
        self._processes.kill([server.pid])
        self._end_faults_of_process(server)

    def _wait_for_role(self, server: Server) -> None:
        """Wait until a server that is back has its role and data, as far as the remaining faults allow that."""
        if self._sides:
            return

        def has_role() -> bool:
            self._follow_failovers()
            return self._agrees_on_roles() and not self._is_syncing(server)

        active = ", ".join(map(str, self._faults.active())) or "none"
        self._wait(has_role, f"{server!r} to take its role (active faults: {active})", _REJOIN_S, self._why_not_ok)

    def _is_syncing(self, server: Server) -> bool:
        """Return whether a server is a replica that has yet to connect to a master which can serve it."""
        info = server.info("replication") if server in self._data_nodes else {}
        master = self._master_in(info)
        if master is None or info["master_link_status"] == "up" or server in self._stalled():
            return False
        return self._can_serve_replicas(master)

    def _can_serve_replicas(self, server: Server) -> bool:
        """Return False for a stalled server, and for a replica that is not connected to a running master."""
        if server in self._stalled():
            return False
        info = server.info("replication")
        return info["role"] == "master" or (info["master_link_status"] == "up" and self._master_in(info) is not None)

    def _inaccessible(self) -> set[Server]:
        """Return the running servers to which a replica, a Sentinel or a slot's source cannot connect."""
        slow = {server for server, seconds in self._delays.items() if seconds >= _BLOCKING_DELAY_S}
        return slow | self._faults.servers_with("refuse_connections")

    def _stalled(self) -> set[Server]:
        """Return the running servers that a fault can keep out of replication."""
        return self._inaccessible() | self._faults.servers_with("loading", "lagging")

    def _master_in(self, info: dict[str, str]) -> Server | None:
        """Return the master that a server's INFO names, unless it is killed or paused."""
        return next((node for node in self._reachable() if str(node.port) == info.get("master_port")), None)

    @exclusive
    def partition(self, *groups: AnyServer | Iterable[AnyServer], noticed: bool = True) -> None:
        """Partition the network between groups of servers. Servers that are not named form another group.

        The new partition replaces any earlier one. Clients can still reach all servers. ``noticed`` is as for
        :meth:`kill`.
        """
        self._require_hashslot("partition")
        parts = [list(dict.fromkeys(map(self.node, _members(group)))) for group in groups]
        named = [node for part in parts for node in part]
        sides = [part for part in (*parts, [node for node in self.nodes if node not in named]) if part]
        if len(named) > len(set(named)):
            raise ValueError("a server can be in only one group")
        if groups and len(sides) < 2:
            raise ValueError("a partition needs servers on both sides")
        self._expect_faults()
        earlier = self._faults.active("partition")
        self._faults.end(*earlier)
        self._sides = sides
        fault = self._faults.add(Fault("partition", named))
        if earlier:
            self._rejoin()
        for node in self.nodes:
            if node.is_reachable:
                self._isolate(node)
        if noticed:
            self._noticed.add(fault)
            for side in sides:
                self._report_lost([node for node in self.nodes if node not in side], side)
            self._follow_failovers()

    def _side_of(self, server: Server) -> list[Server]:
        """Return the servers that the network connects to a server, including itself."""
        return next((side for side in self._sides if server in side), self.nodes)

    def _isolate(self, server: Server) -> None:
        others = [node for node in self.nodes if node not in self._side_of(server)]
        self._refuse_peers(server, [port for node in others for port in (node.port, node.bus_port)])

    def _known_losses(self, side: Sequence[Server]) -> list[Server]:
        """Return the servers of whose loss one side of the network was told."""
        lost = []
        for fault in self._noticed.intersection(self._faults.active()):
            lost += [node for node in self.nodes if node not in side] if fault.name == "partition" else fault.servers
        return lost

    @exclusive
    def delay(self, node: AnyServer | None = None, seconds: float = 0.0) -> Server:
        """Delay all answers of a server. 0 ends the delay."""
        server = self._fault("delay", node, "DELAY", milliseconds(seconds))
        delays = self._faults.active("delay", on=server)
        self._served[delays[-1]] = self._served_slots(server)
        self._faults.end(*(delays[:-1] if seconds else delays))
        self._delays[server] = seconds
        return server

    def refuse_connections(self, node: AnyServer | None = None) -> Server:
        """Disconnect all clients of a server, and refuse new ones. Its connections to other servers stay open."""
        return self._fault("refuse_connections", node, "REFUSE-CLIENTS")

    @exclusive
    def heal(self) -> None:
        """End all faults, and wait until the set is healthy and the replicas have caught up.

        Killed servers stay down until ``restart``. The method raises TimeoutError at once if the set evidently cannot
        become healthy, because it needs a killed server or data that has been lost.

        This method raises FaultError if it cannot end a fault, or if an error has stopped a fault that ran in the
        background, such as a slot migration. Before it raises the error, it ends all the faults that it can. The next
        call tries again to end the remaining ones.
        """
        self.find_ended()
        self._stop_threads(only_until_heal=True)
        problems = self._restore_servers()
        try:
            if not problems:
                self._wait_for_recovery()
                problems += self._finish_migrations()
                self.wait_for_replicas()
        except TimeoutError as outage:
            raise TimeoutError("; ".join([*self._faults.take_failures(), *problems, str(outage)])) from None
        if problems := self._faults.take_failures() + problems:
            raise FaultError("; ".join(problems))

    def _restore_servers(self) -> list[str]:
        """Restore the network, and then end the faults of single servers. Return what has gone wrong."""
        problems: dict[Server, str] = {}

        def attempt(server: Server, step: Callable[[], object]) -> None:
            try:
                if server.pid and server not in problems:
                    step()
            except (OSError, ReplyError) as failure:
                problems[server] = str(failure)
                for fault in self._faults.active(on=server):
                    fault.error = str(failure)

        for node in self.nodes:
            if node.is_paused:
                attempt(node, partial(self._continue, node))
        partitions = self._faults.active("partition")
        self._sides = []
        self._noticed.difference_update(partitions)
        with contextlib.suppress(OSError, ReplyError):  # This only saves the servers a timeout.
            self._rejoin()  # Do this before the servers can exchange old FAIL marks.
        self._note_unused_faults(self.nodes)
        for node in self.nodes if self.is_hashslot else ():
            attempt(node, partial(self._heal_one, node))
        if not problems:
            self._faults.end(*partitions)
        for fault in self._faults.active(*_OF_PROCESS):
            attempt(fault.servers[0], partial(self._faults.undo, fault))
        self._delays.clear()
        return [f"the faults of {server!r} cannot be ended: {problem}" for server, problem in problems.items()]

    def wait_until_ok(self, timeout: float = PATIENCE_S) -> None:
        """Wait until all running servers agree that the set is healthy. Raises TimeoutError if faults prevent that."""
        self._wait_unless_prevented(self._has_recovered, self._obstacle_to_health, self._to_be_ok, timeout)

    @exclusive
    def _why_not_ok(self) -> str:
        return super()._why_not_ok()

    @exclusive
    def _obstacle_to_health(self) -> str:
        """Name the active faults if the set cannot become healthy while they last. Return "" if it may."""
        if not self._faults.active() or not self._is_kept_unhealthy():
            return ""
        return f"heal or restart first (active faults: {', '.join(map(str, self._faults.active()))})"

    def _is_kept_unhealthy(self) -> bool:
        if sum(any(node.is_reachable for node in side) for side in self._sides) > 1:
            return True
        if self._faults.active("kill", "pause") and self._needs_killed_servers():
            return True
        down = [node for node in self._reachable() if node.info("replication").get("master_link_status") == "down"]
        return bool(self._obstacle_to_sync(down))

    def _obstacle_to_sync(self, replicas: list[Server]) -> str:
        for replica in replicas:
            info = replica.info("replication")
            if master := self._master_in(info):
                faults = self._faults.active("lagging", "loading", on=replica)
                if master not in self._side_of(replica):
                    faults += self._faults.active("partition")
                if info["master_link_status"] != "up" and master in self._stalled():
                    faults += self._faults.active("refuse_connections", "delay", "loading", on=master)
                if faults:
                    return f"the fault {faults[0]} keeps {replica.name} from following its master"
        return ""

    @exclusive
    def _has_recovered(self) -> bool:
        self._follow_failovers()
        return self._is_ok()

    def _follow_failovers(self) -> None:
        """Adapt the active faults to new roles. A lagging replica that has become a master would accept no writes."""
        for fault in self._faults.active("lagging"):
            with contextlib.suppress(OSError, ReplyError):  # The next call tries again.
                if fault.servers[0].is_reachable and fault.servers[0].info("replication")["role"] == "master":
                    self._faults.undo(fault)

    def _wait_for_recovery(self) -> None:
        """Wait until the set is healthy. Raises TimeoutError as soon as it is evident that this will not happen."""
        obstacle = ""

        def is_decided() -> bool:
            nonlocal obstacle
            obstacle = self._obstacle_to_recovery()
            return bool(obstacle) or self._has_recovered()

        self._wait(is_decided, self._to_be_ok, PATIENCE_S, self._why_not_ok)
        if obstacle:
            raise TimeoutError(f"the faults are cleared, but {obstacle}")

    def _obstacle_to_recovery(self) -> str:
        """Say why the running servers can never become healthy by themselves. Return "" if they may."""
        killed = ", ".join(node.name for node in self.nodes if not node.pid)
        if killed and self._needs_killed_servers():
            return f"the servers cannot recover until you restart one of: {killed}"
        return ""

    # States -------------------------------------------------------------------------------------------------

    def loading(self, node: AnyServer | None = None) -> Server:
        """Make a server return LOADING, as during the load of a big data set, until :meth:`heal`."""
        return self._fault("loading", node, "LOAD")

    def read_only(self, node: AnyServer | None = None) -> Server:
        """Make a server return READONLY to writes, until :meth:`heal`."""
        return self._fault("read_only", node, "REFUSE-WRITES")

    @exclusive
    def out_of_memory(self, node: AnyServer | None = None) -> Server:
        """Make a server return OOM to writes, until :meth:`heal`."""
        server = answering(self._disturb(node))
        if not self._faults.active("out_of_memory", on=server):
            self._memory_settings[server] = {name: setting_of(server, name) for name in _OUT_OF_MEMORY}
        self._faults.add(Fault("out_of_memory", [server]), partial(self._restore_memory_settings, server))
        for name, value in _OUT_OF_MEMORY.items():
            server.call_with_retry("CONFIG", "SET", name, value)
        return server

    def _restore_memory_settings(self, server: Server) -> None:
        if server in self._memory_settings and setting_of(server, "maxmemory") == _OUT_OF_MEMORY["maxmemory"]:
            # The limit goes first, because the policy may evict keys.
            for name, value in reversed(self._memory_settings[server].items()):
                server.call_with_retry("CONFIG", "SET", name, value)

    @exclusive
    def lagging(self, replica: AnyServer) -> Server:
        """Make a replica stop applying its master's commands. It still answers clients.

        This lasts until :meth:`heal`, or until the replica takes over.
        """
        server = answering(self._disturb(replica))
        if server not in self._following():
            raise ValueError(f"{server!r} is not a replica")
        server.call_with_retry("CLIENT", "PAUSE", _LONG_MS, "WRITE")
        self._faults.add(Fault("lagging", [server]), partial(server.call_with_retry, "CLIENT", "UNPAUSE"))
        return server

    def _successors(self, master: Server, replicas: Sequence[Server]) -> list[Server]:
        """Return the replicas that can take over without a loss. Raises ValueError if faults leave none."""
        if blocking := self._faults.active("loading", on=master):
            raise ValueError(f"the fault {blocking[0]} prevents a failover")
        stalled = self._faults.servers_with("lagging", "loading")
        able = [node for node in replicas if node not in stalled and node in self._side_of(master)]
        if not able:
            raise ValueError(f"every replica of {master!r} is lagging, loading or partitioned from it")
        if not (connected := [node for node in able if not self._obstacle_to_sync([node])]):
            raise ValueError(self._obstacle_to_sync(able))
        return successors_among(connected)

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

        The fault occurs ``count`` times. ``command`` aims it at the commands with that name, and ``key`` restricts it
        to commands with that key. ``node`` defaults to the master of ``key``. In a set with several masters, you must
        give ``node`` or ``key``.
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
        return self._inject_command_fault("slow_next", node, count, command, key, milliseconds(seconds))

    @exclusive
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
        server = self._disturb(self._executor_of(key or "") if node is None else node)
        name = "|".join((command or "").split())
        keys = () if key is None else (key,)
        answering(server).call("DEBUG", "FAULT", fault.replace("_", "-"), value, count, name, *keys)
        self._with_faults.add(server)
        self._faults.add(Fault(fault, [server]))
        return server

    def _executor_of(self, key: str | bytes) -> Server:
        """Return the master that executes the commands for a key now."""
        return self.master_of(key)

    def report_unused_faults(self) -> None:
        """Warn about each per-command fault that never matched. ``reset`` and ``stop`` do so too."""
        self._note_unused_faults(self.nodes)
        texts, self._unused_faults = self._unused_faults + self._faults.take_failures(), []
        for text in texts:
            warnings.warn(text, UnusedFault, stacklevel=2)

    @contextlib.contextmanager
    def _reporting_faults(self) -> Iterator[None]:
        """Report unused faults after a block that ends them. A warning may be an error, and must not stop the block."""
        self._stop_threads()
        self._note_unused_faults(self.nodes)
        self._unused_faults += self._faults.take_failures()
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

    # Implementation of faults -------------------------------------------------------------------------------

    def _bring_up_to_date(self, server: Server) -> None:
        """Send a server the settings that it missed while it was killed or paused."""
        if self._sides:
            self._isolate(server)

    def _expect_faults(self) -> None:
        """Note that emptying the servers is no longer enough for a reset."""
        self.is_disturbed = True

    def _disturb(self, node: AnyServer | None) -> Server:
        self._expect_faults()
        return self.node(node)

    @exclusive
    def _fault(self, name: str, node: AnyServer | None, *arguments: str | int) -> Server:
        self._require_hashslot(name)
        server = self._disturb(node)
        answering(server).call_with_retry("DEBUG", "FAULT", *arguments)
        self._faults.add(Fault(name, [server]))
        return server

    def _stop_threads(self, *, only_until_heal: bool = False) -> None:
        """End the faults that run in the background: all, or those that last until ``heal``."""

    def _finish_migrations(self) -> list[str]:
        """Close the slots that faults have left open. Return what has gone wrong."""
        return []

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
    def _report_lost(self, lost: list[Server], among: Sequence[Server]) -> None:
        """Tell the servers in ``among`` that other servers are lost."""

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


def answering(server: Server) -> Server:
    """Return a server. Raises RuntimeError if it is killed or paused."""
    if not server.is_reachable:
        raise RuntimeError(f"{server!r} {'is paused' if server.pid else 'does not run'}")
    return server


def setting_of(server: Server, name: str) -> bytes:
    """Return the value of a directive on a running server."""
    value: bytes = server.call_with_retry("CONFIG", "GET", name)[1]
    return value


def milliseconds(seconds: float) -> int:
    """Convert a duration. Raises ValueError for one that the servers do not take."""
    if not 0 <= seconds <= _CENTURY_S:
        raise ValueError(f"{seconds:g} seconds are not between 0 and 100 years")
    return round(seconds * 1000)
