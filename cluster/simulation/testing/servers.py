"""The servers of a simulated test: their start, their directives, and the addresses at which clients find them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, NamedTuple, NoReturn

from cluster.simulation import convergence
from cluster.simulation.application.packages import Packages
from cluster.simulation.checkers.exits import Exits
from cluster.simulation.checkers.invariant_checker import InvariantChecker
from cluster.simulation.checkers.roles import Roles
from cluster.simulation.machines import topologies
from cluster.simulation.machines.node import PLAIN_PORT, PORT, Configuration, Node
from cluster.simulation.machines.sentinel import SENTINEL_PORT
from cluster.simulation.testing.provider import Provider
from cluster.simulation.world import World

CONVERGENCE_MS_MAX: Final = 120_000
_CATCH_UP_MS_MAX: Final = 2000
"""The wait for the replicas has a limit, because workers may write all the time."""
_BLAME: Final = "\nThis is a bug in Hashslot, not in the application."
_DIRECTIVES: Final[Configuration] = {"appendfsync": "everysec", "repl_timeout": 7, "repl_ping_replica_period": 3}


class Setup(NamedTuple):
    """The servers that a test asks for. ``kind`` is node, replication, sentinel, cluster or shard."""

    kind: str
    masters: int
    replicas: int
    sentinels: int
    is_durable: bool
    directives: Mapping[str, list[str]]
    aliases: Mapping[tuple[str, int], bool] = {}
    """The Redis hosts and ports in the application's settings, with whether each is a Sentinel's."""
    isolated: Packages | None = None
    """The packages whose state each instance has for itself. None: instances share all modules."""

    def for_test(self, test: object, isolate: tuple[str, ...] | None) -> Setup:
        """Return the setup with the packages that ``isolate`` means for a test function."""
        return self._replace(isolated=None if isolate is None else Packages.of(test, isolate))

    @property
    def words(self) -> set[str]:
        """The words that the rows of tables/applications.py can need."""
        facts = {
            "cluster": self.kind in ("cluster", "shard"),
            "shards": self.masters > 1,
            "durable": self.is_durable,
            "replication": self.kind == "replication",
            "sentinels": self.sentinels,
            "replicas": self.replicas,
        }
        return {word for word, applies in facts.items() if applies}


class ServerFault(AssertionError):
    """The error of a simulated server, for which the application is not to blame."""


class RefusedSetup(ValueError):
    """The error for directives with which the servers do not start."""


class _Bystander(InvariantChecker):
    """A checker with only the rules that steps need. The others take time, and know only the world's own clients."""

    def __init__(self, world: World) -> None:
        self.world, self.roles, self.exits = world, Roles(world), Exits(world)
        self._call_rules()


class Servers(World):
    """The world of one run, without the application."""

    checker_class = _Bystander

    def __init__(self, seed: int, setup: Setup) -> None:
        super().__init__(seed)
        self.setup = setup
        self.settings |= _DIRECTIVES
        if setup.is_durable:
            self.settings["appendfsync"] = "always"
        if setup.kind == "shard":
            self.settings["cluster_plain_port"] = PLAIN_PORT
        for name, lines in setup.directives.items():
            self.settings[name.replace("-", "_")] = f"\n{name} ".join(lines)
        self.provider: Provider | None = None
        self.on_step: Callable[[list[str]], None] = lambda _words: None
        """Called with the words of each step that runs."""

    def start(self) -> None:
        """Start the servers, and wait until they serve. Raises RefusedSetup."""
        setup = self.setup
        try:
            if "cluster" in setup.words:
                mode = str(self.settings.get("durable_writes", "yes")) if setup.is_durable else ""
                shape = topologies.Shape(1 + setup.replicas, mode)
                topologies.start_cluster(self, [shape] * setup.masters)
            else:
                self.start_servers(1 + setup.replicas)
            if setup.sentinels:
                topologies.start_sentinels(self, setup.sentinels, {}, topologies.SHORT_PERIODS)
        except ServerFault as failure:
            if not setup.directives:
                raise
            text = str(failure).removesuffix(_BLAME).rstrip(": \n")
            raise RefusedSetup(f"the servers do not start with these directives ({text}); see their stderr") from None
        if setup.kind == "replication":
            self.provider = Provider(self)

    def settle(self) -> None:
        """Let the faults run to their end, and wait until the servers have converged."""
        self.end_faults()
        self.run_while(
            lambda: convergence.why_not_converged(self) or (self.provider and self.provider.why_not_converged()),
            limit_ms=CONVERGENCE_MS_MAX,
        )
        end_ms = self.now_ms + _CATCH_UP_MS_MAX
        self.run_while(lambda: self.now_ms < end_ms and convergence.lag(self))

    @property
    def failure_timeout_ms(self) -> int:
        """The time after which an unresponsive master counts as failed."""
        return int(self.settings["cluster_node_timeout"]) if "cluster" in self.setup.words else 1000

    # -- addresses --------------------------------------------------------------------------------------

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each server to which clients connect first."""
        port = {"sentinel": SENTINEL_PORT, "shard": PLAIN_PORT}.get(self.setup.kind, PORT)
        return [f"{machine.ip}:{port}" for machine in self.sentinels or self.nodes]

    def is_alias(self, host: str, port: int) -> bool:
        """Return whether a host outside the simulation stands for these servers. The port is 0 if it is unknown."""
        is_usual = port in (PORT, SENTINEL_PORT) and not host.replace(".", "").isdecimal()
        return is_usual or any(name == host and port in (0, known) for name, known in self.setup.aliases)

    def endpoint(self) -> tuple[str, int]:
        """Return the present target of localhost:6379: the master, or in a cluster a node that runs."""
        if self.setup.kind == "shard":
            return _first_awake(self.nodes[::-1]).ip, PLAIN_PORT
        if self.sentinels:
            informed = [sentinel for sentinel in self.sentinels if sentinel.is_awake] or self.sentinels
            return max(informed, key=lambda sentinel: sentinel.watched.config_epoch).master.ip, PORT
        return (_first_awake(self.nodes) if self.provider is None else self.provider.master).ip, PORT

    def sentinel_endpoint(self) -> tuple[str, int]:
        """Return the present target of localhost:26379."""
        return (_first_awake(list(self.sentinels)).ip, SENTINEL_PORT) if self.sentinels else self.endpoint()

    # -- the trace --------------------------------------------------------------------------------------

    def announce(self, *words: object) -> None:
        """Add a step to the trace and the report."""
        self.trace("world", " ".join(map(str, ("STEP", *words))))

    def trace(self, who: str, text: str) -> None:
        super().trace(who, text)
        if who == "world" and text.startswith("STEP "):
            self.on_step(text.split()[1:])

    def fail(self, text: str) -> NoReturn:
        self.trace("world", f"FAILURE {text}")
        raise ServerFault(self.with_names(text) + _BLAME)


def _first_awake(machines: list[Node]) -> Node:
    return next((machine for machine in machines if machine.is_awake and machine.is_ready), machines[0])
