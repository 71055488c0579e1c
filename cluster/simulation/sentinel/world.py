"""The simulation of one master with its replicas and Sentinels.

Use         ``world = SentinelWorld(seed=7)``, ``world.create()``, ``world.run(10_000)``, ``world.check_healed()``.
Settings    Those of :data:`OPTIONS` go into the Sentinels' files, and the periods of SENTINEL DEBUG are sent to them.
            All others are directives of the servers.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.gossip.state import FOREVER_MS
from cluster.sentinel.state import Timings
from cluster.simulation.base import Simulation
from cluster.simulation.machines.server import PORT, SimulatedServer, address_of
from cluster.simulation.sentinel.elections import Elections
from cluster.simulation.sentinel.machines import MASTER, SENTINEL_PORT, SimulatedSentinel, WatchedServer

DOWN_AFTER_MS: Final = 1000
LAG_S: Final = 2
"""min-replicas-max-lag: a master without replicas refuses writes after this time."""
OPTIONS: Final = {"down_after_milliseconds": DOWN_AFTER_MS, "failover_timeout": 5000, "crash_timeout": 0}
"""The options of the master, with their usual values. 0 leaves the line out."""
SHORT_PERIODS: Final = {"info_period": 1000, "publish_period": 500, "tilt_period": 2000}
"""With these periods, Sentinels correct a server within three seconds instead of twenty."""


class SentinelWorld(Simulation[WatchedServer]):
    """The simulation of a set with Sentinels. By default, the master accepts writes only while it has a replica."""

    announces_masters = True

    def __init__(self, seed: int, servers: int = 3, sentinels: int = 3, **settings: int | bool | str) -> None:
        self.options = {name: settings.pop(name, usual) for name, usual in OPTIONS.items()}
        self.timings = {name: settings.pop(name) for name in attrs.fields_dict(Timings) if name in settings}
        self.quorum = settings.pop("quorum", sentinels // 2 + 1)
        super().__init__(seed, {"min_replicas_to_write": 1, "min_replicas_max_lag": LAG_S} | settings)
        self.elections = Elections(self)
        self.network.on_send = self.elections.on_send
        self._last_acks_ms: dict[int, int] = {}
        """The last time at which a replica's ACKs could reach a server, by the server's index."""
        self.nodes += [WatchedServer(self, index) for index in range(servers)]
        self.sentinels = [SimulatedSentinel(self, servers + number, number) for number in range(sentinels)]

    def monitor_lines(self) -> list[str]:
        """Return the ``sentinel`` lines that the operator gives to all Sentinels, without that word."""
        options = [f"{name.replace('_', '-')} {MASTER} {value}" for name, value in self.options.items() if value]
        return [f"monitor {MASTER} {address_of(0)} {PORT} {self.quorum}", *options]

    def start_servers(self) -> None:
        """Start the servers, and wait until the replicas follow the master."""
        for server in self.nodes:
            server.start()
        self.observe()
        self.run_until(self.history.copies_are_equal, 30_000)

    def start_sentinels(self) -> None:
        """Start Sentinels whose files name each other, which saves two seconds. Wait until they know the replicas."""
        for sentinel in self.sentinels:
            others = [other for other in self.sentinels if other is not sentinel]
            sentinel.lines += [f"known-sentinel {MASTER} {other.ip} {SENTINEL_PORT} {other.run_id}" for other in others]
            sentinel.start()
        self.run_until(self.is_discovered, 30_000)

    def create(self) -> None:
        """Start all processes, and then the clients."""
        self.start_servers()
        self.start_sentinels()
        self.history.run_clients()

    def set_timings(self, **timings: int) -> None:
        """Change periods of all Sentinels, also of those that start later."""
        self.timings |= timings
        for sentinel in self.sentinels:
            sentinel.send_timings()

    def hosts(self) -> list[SimulatedServer]:
        return [*self.nodes, *self.sentinels]

    def with_names(self, text: str) -> str:
        for sentinel in self.sentinels:
            text = text.replace(sentinel.run_id, sentinel.name)
        return text

    def write_limit_ms(self, server: WatchedServer) -> int:
        """Return the lag that a master tolerates, and a second each for its whole seconds, its cron and the last ACK.

        A master that is cut off together with a replica may accept writes for as long as that lasts. So may one that
        only receives: the ACKs of its replicas arrive.
        """
        if not server.settings.min_replicas_to_write or self._has_acks(server) or self.hears_majority(server):
            return FOREVER_MS
        without_acks_ms = self.now_ms - self._last_acks_ms.get(server.index, 0)
        with_acks_ms = max((self.isolated_ms(server) or 0) - without_acks_ms, 0)
        return with_acks_ms + (LAG_S + 3) * 1000 + self.slack_ms

    def _has_acks(self, server: WatchedServer) -> bool:
        replicas = [other for other in self.nodes if other.replication.state.master_host == server.ip]
        return any(other.is_awake and self.network.passes(other, server) for other in replicas)

    def observe(self) -> None:
        super().observe()
        self._last_acks_ms |= {node.index: self.now_ms for node in self.nodes if self._has_acks(node)}

    def is_known_as_master(self, server: WatchedServer) -> bool:
        """Return whether the Sentinels near ``server`` send clients to it. The newest configuration counts."""
        near = [each for each in self.sentinels if each.is_awake and self.network.is_reachable(each, server)]
        newest = max(near, key=lambda sentinel: sentinel.master.config_epoch, default=None)
        return newest is not None and newest.master.current_address().ip == server.ip

    def data_age_ms_max(self, server: SimulatedServer) -> int:
        """Return 0: how long the master has been down does not count, so there is no limit."""
        return 0

    def hears_majority(self, server: WatchedServer) -> bool:
        """Return whether a replica can reach ``server``. A master without replicas must refuse writes."""
        if server.replication.state.is_replica:
            return True
        replicas = [other for other in self.nodes if other.replication.state.master_host == server.ip]
        return any(other.is_awake and self.network.is_reachable(server, other) for other in replicas)

    # -- the end ----------------------------------------------------------------------------------------

    def heal(self) -> None:
        """End all faults. The Sentinels get short periods, so that the end takes less time."""
        self.mend_network()
        self.set_timings(**SHORT_PERIODS)
        for machine in self.hosts():
            machine.process.calls_until_crash = None
            machine.repair_disk()
            machine.resume()
            machine.start_when_down()

    def is_discovered(self) -> bool:
        """Return whether all Sentinels know all Sentinels, and have the INFO of all replicas."""
        return all(
            sum(replica.is_identified for replica in sentinel.master.replicas.values()) == len(self.nodes) - 1
            and len(sentinel.master.sentinels) == len(self.sentinels) - 1
            for sentinel in self.sentinels
        )

    def is_healed(self) -> bool:
        """Return whether all Sentinels agree on one master, and all other servers follow it."""
        if not all(each.is_running and not each.server.stopping.is_requested for each in self.hosts()):
            return False
        addresses = {sentinel.master.current_address().ip for sentinel in self.sentinels}
        master = self.server_at(addresses.pop())
        if addresses or master is None or any(sentinel.master.is_down for sentinel in self.sentinels):
            return False
        sources = {server.replication.state.master_host for server in self.nodes if server is not master}
        return sources == {master.ip} and not master.replication.state.is_replica

    def check_healed(self, limit_ms: int = 180_000) -> int:
        """Wait until all agree, then check the copies. Return the milliseconds until they agreed."""
        took_ms = self.run_until(self.is_healed, limit_ms)
        self.history.is_writing = False

        def is_in_step() -> bool:
            return self.history.copies_are_equal() and self.is_healed()  # A master may yield to a replica meanwhile.

        self.run_until(is_in_step, limit_ms)
        self.history.check_copies()
        self.history.check_end()
        self.history.is_writing = True
        return took_ms
