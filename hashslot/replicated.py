"""A master with replicas, with or without Sentinels."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, Unpack

from hashslot.access import Access, Login
from hashslot.directives import quoted, values_of, word_of
from hashslot.errors import ReplyError
from hashslot.faults import Fault
from hashslot.libraries import Endpoint, sentinel_client, sentinel_url
from hashslot.lifecycle import Options
from hashslot.server import Server, ask_all, fields, successors_among
from hashslot.server_set import ServerSet
from hashslot.snapshots import empty_snapshot
from hashslot.topology import AnyServer

if TYPE_CHECKING:
    import redis
    import redis.sentinel

DOWN_AFTER_MS: Final = 5000
_REAL_DOWN_AFTER_MS: Final = 500
_NO_TILT: Final = ("TILT-TRIGGER", 1_000_000_000)
"""A setting of Sentinels for tests. On a busy machine, a Sentinel may often get no CPU time for two seconds. Then it
would enter TILT again and again, and never fail over. Without TILT, it still does not count such a pause as silence of
the other servers."""
_FAST_PERIODS: Final = tuple(word for name in ("INFO-PERIOD", "PING-PERIOD", "ASK-PERIOD") for word in (name, 100))
"""Settings of Sentinels from the first fault on. They notice changes within 0.1 s, which costs CPU time."""
_SETTINGS: Final = (("SENTINEL", "MASTERS"), ("SENTINEL", "DEBUG"), ("ACL", "LIST"), ("INFO", "sentinel"))
_PUBLISH_MS: Final = 100
_OTHERS_PUBLISH_MS: Final = 500
"""The period of hello messages for other servers. Their leader needs up to a second to see that its replica is a
master. After four periods without this news, the other Sentinels turn that master into a replica again."""


class Replication(ServerSet):
    """A master, ``nodes[0]``, with replicas."""

    def __init__(self, replicas: int = 2, **options: Unpack[Options]) -> None:
        if replicas < 0:
            raise ValueError("the number of replicas cannot be negative")
        super().__init__(**options)
        self.replica_count = replicas
        self._history = os.urandom(20).hex()
        self._successor: Server | None = None

    def _names(self) -> list[str]:
        return ["master", *(f"replica-{number + 1}" for number in range(self.replica_count))]

    def _first_masters(self) -> list[Server]:
        return self.nodes[:1]

    def _own_directives(self, server: Server) -> dict[str, Any]:
        master = self._successor or self.nodes[0]
        return {} if server is master else {"replicaof": f"{master.host} {master.port}"}

    def _start_fresh(self) -> None:
        self._successor = None
        super()._start_fresh()

    def _files(self, server: Server) -> dict[str, str | bytes]:
        # With the same replication history, replicas need no full sync at startup.
        return {"dump.rdb": empty_snapshot(self._history)}

    @property
    def _data_nodes(self) -> list[Server]:
        return self.nodes[: self.replica_count + 1]

    @property
    def master(self) -> Server:
        """The current master."""
        masters = self._writable()
        if not masters:
            raise LookupError("no running server is a master")
        return masters[0] if len(masters) == 1 else self._choose_master(masters)

    def _choose_master(self, masters: list[Server]) -> Server:
        """Choose among several servers that call themselves master."""
        return masters[0]

    def _endpoint(self) -> Endpoint:
        with contextlib.suppress(LookupError):
            return Endpoint(self.master)
        return Endpoint(self.nodes[0])

    def master_of(self, key: str | bytes | int) -> Server:
        return self.master

    def fail_over(self, node: AnyServer | None = None) -> Server:
        """Promote a replica, and return it once the other servers replicate from it. No write is lost.

        ``node`` is the master to be replaced, not the replica that takes over. This set has only one master, so you
        can omit it. The argument exists so that the same call also works on a ``Cluster``.
        """
        master = self._disturb(self.master if node is None else node)
        self._require_replica(master)
        successors = self._successors(master, self.replicas)
        with self._faults.during(Fault("fail_over", [master])):
            self._replace(master, successors)
            self._wait_for_successor(master)
        return self.master

    def _require_replica(self, master: Server) -> None:
        if master is not self.master or not self.replicas:
            raise ValueError(f"{master!r} has no running replica")

    def _wait_for_successor(self, former: Server) -> None:
        """Wait for the end of a failover. While other faults last, the set may never become healthy."""
        self.wait_for(lambda: self.master is not former, f"a replica to take over from {former!r}")
        if self._faults.active("partition", "pause") or self._stalled():
            self._wait_for_role(former if former.is_reachable else self.master)
            return
        what = f"the servers to follow the successor of {former!r}"
        self.wait_for(lambda: self._is_followed() if self._obstacle_to_health() else self._has_recovered(), what)

    def _is_followed(self) -> bool:
        """Return whether all replicas are connected to the master."""
        link = ("up", str(self.master.port))
        infos = [node.info("replication") for node in self._following()]
        return all((info["master_link_status"], info["master_port"]) == link for info in infos)

    def _successors(self, master: Server, replicas: Sequence[Server]) -> list[Server]:
        # The other servers must connect to the new master.
        accepting = [node for node in replicas if node not in self._inaccessible()]
        if not accepting:
            raise ValueError(f"every replica of {master!r} refuses connections or answers too late")
        return super()._successors(master, accepting)

    def _replace(self, master: Server, successors: list[Server]) -> None:
        is_any = len(successors) == self.replica_count
        target = () if is_any else ("TO", successors[0].host, successors[0].port)
        self.wait_for(lambda: not self._is_syncing(successors[0]), f"{successors[0]!r} to connect to its master")
        master.call("FAILOVER", *target)
        self.wait_for(lambda: self.master is not master, "the failover")
        self._successor = self.master
        for node in self._data_nodes:
            self._write_configuration(node)  # A server keeps its new role after a restart.
            if node.is_reachable and not self._faults.active("loading", on=node):
                self._follow_successor(node)

    def _follow_successor(self, server: Server) -> None:
        """Point a replica to the new master. One that was paused or loading has missed the failover."""
        if self._successor is not None and self._successor is not server:
            server.call_with_retry("REPLICAOF", self._successor.host, self._successor.port)

    def _bring_up_to_date(self, server: Server) -> None:
        super()._bring_up_to_date(server)
        if not self._faults.active("loading", on=server):
            self._follow_successor(server)

    def _heal_one(self, node: Server) -> None:
        super()._heal_one(node)
        if self._faults.active("loading", on=node):
            self._follow_successor(node)

    def _is_kept_unhealthy(self) -> bool:
        """Also return True if a fault keeps a replica from learning of a new master."""
        if super()._is_kept_unhealthy():
            return True
        stalled = self._stalled().intersection(self._following()) if self._writable() else ()
        return any(self._master_in(node.info("replication")) is not self.master for node in stalled)

    def _report_lost(self, lost: list[Server], among: Sequence[Server]) -> None:
        """Do nothing. The servers notice closed connections by themselves, and no replica takes over."""

    def _rejoin(self) -> None:
        """Do nothing. Replicas reconnect by themselves."""

    def _needs_killed_servers(self) -> bool:
        """Return whether the master is killed, and no majority of Sentinels can promote a replica."""
        can_promote = self._reachable() and sum(node.is_reachable for node in self.sentinels) > self.sentinel_count // 2
        return not can_promote and not self._writable()

    def _is_ok(self) -> bool:
        running = self._reachable()
        infos = [node.info("replication") for node in running]
        masters = [node for node, info in zip(running, infos, strict=True) if info["role"] == "master"]
        if len(masters) != 1:
            return False
        return all(
            info["role"] == "master"
            or (info["master_link_status"] == "up" and info["master_port"] == str(masters[0].port))
            for info in infos
        )

    @property
    def url(self) -> str:
        """The URL of the master."""
        return self.master.url

    def client(self, **options: Any) -> Any:
        """Return a ``redis.Redis`` of the master."""
        return self.master.client(**options)


class Sentinel(Replication):
    """A master with replicas, monitored by Sentinels under the name ``service_name``.

    ``nodes`` has the master, then the replicas, then the Sentinels. The option ``password`` protects the master and
    the replicas, and ``sentinel_password`` protects the Sentinels. To give all of them the same password, you can
    instead pass ``directives={"requirepass": ...}``.
    """

    def __init__(
        self,
        replicas: int = 2,
        sentinels: int = 3,
        *,
        service_name: str = "mymaster",
        sentinel_password: str | None = None,
        sentinel_port: int | None = None,
        **options: Unpack[Options],
    ) -> None:
        if sentinels < 1:
            raise ValueError("at least one Sentinel is needed")
        if not re.fullmatch(r"[^\s,'\"]+", service_name):
            raise ValueError("the name of a master must be one word, without commas or quotes")
        if options.get("unix_socket"):
            raise ValueError("Sentinels send their clients to ports, so they cannot use Unix sockets")
        super().__init__(replicas, **options)
        self.service_name = service_name
        self.sentinel_password = sentinel_password or word_of(self._settings, "requirepass") or None
        self._sentinel_port = sentinel_port
        self.sentinel_count = sentinels
        self._ids = [os.urandom(20).hex() for _ in range(sentinels)]

    def _reserve_ports(self, count: int) -> list[int]:
        if not self._sentinel_port:
            return super()._reserve_ports(count)
        of_sentinels = self._lease(self.sentinel_count, self._sentinel_port)
        return super()._reserve_ports(count - self.sentinel_count) + of_sentinels

    def _new_server(self, name: str, port: int, access: Access) -> Server:
        if name.startswith("sentinel"):
            login = Login(None, self.sentinel_password)
            access = Access(login, login, self.certificates, self.sentinel_password)
        return super()._new_server(name, port, access)

    def _names(self) -> list[str]:
        return [*super()._names(), *(f"sentinel-{number + 1}" for number in range(self.sentinel_count))]

    def _own_directives(self, server: Server) -> dict[str, Any]:
        return {} if server in self.sentinels else super()._own_directives(server)

    def _directives_of(self, node: Server) -> dict[str, Any]:
        return {**super()._directives_of(node), "sentinel": self._monitoring(node) if node in self.sentinels else []}

    def _monitoring(self, server: Server) -> list[str]:
        """Return the values of the directive sentinel for one Sentinel."""
        name, master = self.service_name, self.nodes[0]
        username, password = master.access.operator
        peers = [pair for pair in zip(self.sentinels, self._ids, strict=True) if pair[0] is not server]
        return [
            f"myid {self._ids[self.sentinels.index(server)]}",
            f"monitor {name} {master.host} {master.port} {self.sentinel_count // 2 + 1}",
            f"down-after-milliseconds {name} {DOWN_AFTER_MS}",
            *([f"crash-timeout {name} 0"] if self.is_hashslot else []),  # A master can restart without a failover.
            f"failover-timeout {name} 10000",
            *([f"auth-user {name} {username}"] if username else []),
            *([f"auth-pass {name} {quoted(password)}"] if password else []),
            *(f"known-replica {name} {node.host} {node.port}" for node in self._data_nodes[1:]),
            *(f"known-sentinel {name} {node.host} {node.port} {node_id}" for node, node_id in peers),
            *values_of(self.directives, "sentinel"),
        ]

    def _files(self, server: Server) -> dict[str, str | bytes]:
        return {} if server in self.sentinels else super()._files(server)

    def _command(self, node: Server) -> list[str]:
        return [*super()._command(node), *(["--sentinel"] if node in self.sentinels else [])]

    def fail_over(self, node: AnyServer | None = None, *, real: bool = False) -> Server:
        """Have the Sentinels replace the master. Return the new master when all agree on it.

        With ``real=True``, kill the master and wait until the Sentinels detect this, which takes a second or two.
        """
        if not real:
            return super().fail_over(node)
        master = self._disturb(self.master if node is None else node)
        self._require_replica(master)
        fit = set(self.replicas) - self._ignoring_sentinels()
        if not any(len(self._sentinels_beside(replica)) > self.sentinel_count // 2 for replica in fit):
            raise ValueError(
                f"the active faults leave no replica of {master!r} that a majority of Sentinels can promote"
            )
        with self._faults.during(Fault("fail_over", [master])), self._short_down_after():
            self.kill(master, noticed=False)
            self._free_a_successor([master], self.nodes)
            self._wait_for_successor(master)
        return self.master

    @contextlib.contextmanager
    def _short_down_after(self) -> Iterator[None]:
        """Shorten the timeout for one failover. If it stayed, a busy machine would cause further failovers."""
        sentinels = [node for node in self.sentinels if node.is_reachable]
        before = [report[b"down-after-milliseconds"] for report in self._reports()]
        command = ("SENTINEL", "SET", self.service_name, "down-after-milliseconds")
        # A delayed server that counted as down would be neither promoted nor told of the new master.
        delays = [seconds for node, seconds in self._delays.items() if node not in self._inaccessible()]
        try:
            ask_all(sentinels, (*command, _REAL_DOWN_AFTER_MS + round(3000 * max(delays, default=0))))
            yield
        finally:
            for sentinel, value in zip(sentinels, before, strict=True):
                sentinel.call_with_retry(*command, value)

    def _successors(self, master: Server, replicas: Sequence[Server]) -> list[Server]:
        for replica in replicas:
            successors_among([replica])  # The Sentinels may choose any replica.
        if not self._sentinels_beside(master):
            raise ValueError(f"no Sentinel can reach {master!r}")
        return super()._successors(master, replicas)

    def _sentinels_beside(self, server: Server) -> list[Server]:
        return [node for node in self.sentinels if node.is_reachable and node in self._side_of(server)]

    def _replace(self, master: Server, successors: list[Server]) -> None:
        self._fail_over_with(self._sentinels_beside(master)[0], master.port)

    def _fail_over_with(self, sentinel: Server, port: int) -> None:
        """Have a Sentinel replace the master on a port, and wait until the failover can no longer be undone."""
        self._command_and_wait(
            lambda: self._request_failover(sentinel),
            lambda: self._master_port(sentinel) != port,
            f"a replica to take over from {self.node(port)!r}",
        )

    def _master_port(self, sentinel: Server) -> int:
        return int(sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", self.service_name)[1])

    def _reports(self) -> list[dict[bytes, bytes]]:
        """Return the fields of SENTINEL MASTER from each reachable Sentinel."""
        answers = [node.call("SENTINEL", "MASTER", self.service_name) for node in self.sentinels if node.is_reachable]
        return [dict(zip(answer[::2], answer[1::2], strict=True)) for answer in answers]

    def _choose_master(self, masters: list[Server]) -> Server:
        """Choose the master that the Sentinel with the newest config epoch gives to clients.

        Until all replicas follow the new master, SENTINEL MASTER has the new epoch but still the old port.
        """
        sentinels = [node for node in self.sentinels if node.is_reachable]
        epochs = [int(report[b"config-epoch"]) for report in self._reports()]
        by_port = {port: epoch for epoch, port in sorted(zip(epochs, map(self._master_port, sentinels), strict=True))}
        return max(masters, key=lambda node: by_port.get(node.port, -1))

    def _agrees_on_roles(self) -> bool:
        """Ignore a master whose role no Sentinel can change."""
        masters = set(self._writable()) - self._with_fixed_role()
        if not masters or not any(node.is_reachable for node in self.sentinels):
            return True
        # Sentinels demote a server only while their master answers them.
        return masters == {self.master} or self.master in self._ignoring_sentinels()

    def _ignoring_sentinels(self) -> set[Server]:
        return self._inaccessible() | self._faults.servers_with("loading")

    def _with_fixed_role(self) -> set[Server]:
        """Return the servers that stay masters. As in Redis, a full one refuses the MULTI that has REPLICAOF."""
        return self._ignoring_sentinels() | self._faults.servers_with("out_of_memory")

    def _is_kept_unhealthy(self) -> bool:
        if sum(node.is_reachable for node in self.sentinels) <= self.sentinel_count // 2:
            return any(node.is_reachable for node in self.sentinels) or super()._is_kept_unhealthy()
        stuck = self._with_fixed_role().intersection(self._writable())
        return any(node is not self.master for node in stuck) or super()._is_kept_unhealthy()

    def _is_followed(self) -> bool:
        port = self.master.port
        is_known = all(int(report[b"port"]) == port for report in self._reports())
        return is_known and self._agrees_on_roles() and super()._is_followed()

    def _request_failover(self, sentinel: Server) -> None:
        """Request a failover once the Sentinel has fresh information on the replicas; until then it refuses."""

        def is_accepted() -> bool:
            try:
                return bool(sentinel.call("SENTINEL", "FAILOVER", self.service_name))
            except ReplyError as refusal:
                return refusal.text.startswith("INPROG")

        self.wait_for(is_accepted, f"{sentinel!r} to begin a failover")

    def _launch(self, nodes: Sequence[Server]) -> None:
        super()._launch(nodes)
        for node in nodes:
            if node in self.sentinels:
                node.call("SENTINEL", "DEBUG", *_NO_TILT, *(self._fast_periods if self.is_disturbed else ()))

    @property
    def _fast_periods(self) -> tuple[str | int, ...]:
        return (*_FAST_PERIODS, "PUBLISH-PERIOD", _PUBLISH_MS if self.is_hashslot else _OTHERS_PUBLISH_MS)

    def _fingerprint(self, node: Server, info: dict[str, str]) -> object:
        """Return the settings of a Sentinel, because it has no statistics of commands."""
        if node not in self.sentinels:
            return super()._fingerprint(node, info)
        if node not in self._fingerprints:
            node.call("SENTINEL", "FLUSHCONFIG")  # From now on, the file changes only with the settings.
        ((masters, periods, users, state),) = ask_all([node], *_SETTINGS)
        is_failing_over = any(b"failover-state" in master for master in masters)
        lines = set((node.directory / "redis.conf").read_bytes().splitlines())
        return info["run_id"], is_failing_over, periods, users, fields(state)["sentinel_simulate_failure_flags"], lines

    def _expect_faults(self) -> None:
        if not self.is_disturbed:
            ask_all([node for node in self.sentinels if node.is_reachable], ("SENTINEL", "DEBUG", *self._fast_periods))
        super()._expect_faults()

    def _refuse_peers(self, node: Server, ports: list[int]) -> None:
        if node in self.sentinels:
            node.call("SENTINEL", "DEBUG", "REFUSE-PEERS", *ports)
        else:
            super()._refuse_peers(node, ports)

    def _heal_one(self, node: Server) -> None:
        if node in self.sentinels:
            node.call("SENTINEL", "DEBUG", "REFUSE-PEERS")
        else:
            super()._heal_one(node)

    def _report_lost(self, lost: list[Server], among: Sequence[Server]) -> None:
        """Have a Sentinel replace a lost master at once, instead of after ``down-after-milliseconds``."""
        sentinels = [node for node in self.sentinels if node.is_reachable and node in among]
        if len(sentinels) > self.sentinel_count // 2:
            port = self._master_port(sentinels[0])
            if port in [node.port for node in lost] and self._free_a_successor(lost, among):
                self._fail_over_with(sentinels[0], port)

    def _free_a_successor(self, lost: list[Server], among: Sequence[Server]) -> bool:
        """Return whether the Sentinels have a replica to promote. If all lag, end that, because it stalls Sentinels."""
        unfit = {*lost, *self._ignoring_sentinels()}
        replicas = [node for node in self._following() if node in among and node not in unfit]
        if all(self._faults.active("lagging", on=node) for node in replicas):
            for fault in [fault for node in replicas for fault in self._faults.active("lagging", on=node)]:
                self._faults.undo(fault)
        return bool(replicas)

    def _is_ok(self) -> bool:
        if not super()._is_ok():
            return False
        master = self.master
        if any(int(report[b"port"]) != master.port or report[b"flags"] != b"master" for report in self._reports()):
            return False
        # Without a quorum, this raises ReplyError.
        ask_all([node for node in self.sentinels if node.is_reachable], ("SENTINEL", "CKQUORUM", self.service_name))
        return True

    def _problems(self) -> list[str]:
        seen = [f"{report[b'flags'].decode()} on port {int(report[b'port'])}" for report in self._reports()]
        is_agreed = len(set(seen)) == 1 and seen[0].startswith("master ")
        return [*super()._problems(), *(f"a Sentinel sees {text}" for text in seen if not is_agreed)]

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each Sentinel."""
        return [node.address for node in self.sentinels]

    @property
    def url(self) -> str:
        """The URL of the Sentinels for Celery and Kombu: ``sentinel://host:port;sentinel://host:port``."""
        return sentinel_url(Endpoint(self.nodes[0], self.sentinels))

    def _endpoint(self) -> Endpoint:
        return Endpoint(super()._endpoint().server, self.sentinels, self.service_name)

    @property
    def environment(self) -> dict[str, str]:
        login = {"REDIS_SENTINEL_PASSWORD": self.sentinel_password} if self.sentinel_password else {}
        return {**super().environment, "REDIS_SENTINEL_SERVICE": self.service_name, **login}

    def client(self, **options: Any) -> redis.Redis:
        """Return a client that asks the Sentinels for the master at each connection."""
        client: redis.Redis = self.sentinel_client(**options).master_for(self.service_name)
        return client

    def sentinel_client(self, **options: Any) -> redis.sentinel.Sentinel:
        """Return a ``redis.sentinel.Sentinel``; ``options`` are its arguments for connections to the master."""
        return sentinel_client(Endpoint(self.nodes[0], self.sentinels), options)
