"""Routines of an operator, made from a seed: a change to a running set, followed by tasks that stop servers.

A routine begins with a healthy set, whose processes are the masters, their replicas in turn, and the Sentinels. It ends
with all processes started and all links repaired. operated_set.py performs the steps on real processes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from random import Random
from typing import Final, NamedTuple

FAILOVER_BEHAVIORS: Final = ("hashslot", "no-handover", "redis")
PERSISTENCE: Final = ("none", "rdb", "aof")
PERSISTENCE_CHANGES: Final = ("aof-on", "aof-off", "snapshots-on", "persistence-off", "fsync-always")
STOPS: Final = {
    "sigterm": 4,
    "shutdown": 3,
    "kill": 4,
    "shutdown-save": 1,
    "shutdown-nosave": 2,
    "shutdown-now": 1,
    "shutdown-nosave-now": 1,
}
"""The ways to end a process, with their weights."""
GRACEFUL_STOPS: Final = ("sigterm", "shutdown", "shutdown-save", "shutdown-nosave")
"""The stops at which a master can hand over."""
CRASH_KINDS: Final = ("crash", "crash-with-busy-replicas", "crash-with-full-links")
"""The ways to kill a master amid writes. The last ones are at its replicas, in their sockets, or in its own buffers."""
POWER_CUT: Final = "kill-and-lose-unsynced"
STANDALONE_TIMEOUT_MS: Final = 1000
"""The node timeout outside a cluster, where it decides only when a replica is too stale for a refill."""
SHORT_PAUSES_MS: Final = (0, 0, 200, 700, 1500)
"""Pauses on both sides of the crash timeout, and below the node timeout."""
PATIENCE_MS: Final = 800
"""Of the pauses that can outlast the timeout, a fifth do so with a timeout of four seconds."""
CRASHES: Final = 24
"""The length of a series of crashes, which is long enough to compare how often a crash loses the last writes."""


class Shape(NamedTuple):
    """The number of shards, and their size."""

    masters: int
    replicas_each: int
    is_lean: bool = False
    """True if only the first shard has replicas. The other masters are there to vote."""

    @property
    def nodes(self) -> int:
        return self.masters + self.replicas_each * (1 if self.is_lean else self.masters)

    def shards(self) -> list[list[int]]:
        """Return the indexes of each shard's servers, with the first master first."""
        if self.is_lean:
            return [[0, *range(self.masters, self.nodes)], *([master] for master in range(1, self.masters))]
        return [list(range(master, self.nodes, self.masters)) for master in range(self.masters)]


class Scenario(NamedTuple):
    """A kind of set."""

    shapes: tuple[Shape, ...]
    timeout_ms: int
    """The node timeout, or the down-after time of the Sentinels."""
    is_cluster: bool = False
    sentinels: int = 0


_CLUSTERS: Final = (Shape(3, 1), Shape(3, 1), Shape(3, 2))
SCENARIOS: Final = {
    "operator": Scenario(_CLUSTERS, 15_000, is_cluster=True),
    "operator-short-timeout": Scenario(_CLUSTERS, 4000, is_cluster=True),
    "operator-sentinels": Scenario((Shape(1, 2),), 30_000, sentinels=3),
    "operator-sentinels-short-timeout": Scenario((Shape(1, 2),), 4000, sentinels=3),
    "operator-standalone": Scenario((Shape(1, 0), Shape(1, 1)), 0),
}


class Step(NamedTuple):
    """An action on the processes with these indexes, a wait for their state, or a pause."""

    kind: str
    nodes: tuple[int, ...] = ()
    duration_ms: int = 0


class Routine(NamedTuple):
    """A set of processes, its clients, and what an operator does with them."""

    scenario: Scenario
    shape: Shape
    persistence: tuple[str, ...]
    """The persistence of each server."""
    steps: tuple[Step, ...]
    shard: int = 0
    """The shard that the routine is mostly about."""
    waits: tuple[str, ...] = ()
    """WAIT or WAITAOF for each additional client of that shard, which sends the command after every write."""
    failover_behavior: str = "hashslot"
    has_fixed_replicaof: bool = False
    """True if each start of a server has the first ``replicaof``, as on a command line, which no Sentinel rewrites."""
    shares_directory: bool = False
    """True if all servers have one ``dir``, and so one snapshot."""
    is_durable: bool = False

    def has(self, kind: str) -> bool:
        """Return whether there is a step of this kind."""
        return any(each.kind == kind for each in self.steps)

    def tasks(self) -> list[range]:
        """Return the numbers of each task's steps."""
        borders = [number for number, each in enumerate(self.steps) if each.kind == "settle"]
        return [range(*ends) for ends in pairwise([0, *borders, len(self.steps)])]


def step(kind: str, *nodes: int) -> Step:
    """Return a step for these processes."""
    return Step(kind, nodes)


def wait(duration_ms: int) -> Step:
    """Return a pause."""
    return Step("wait", (), duration_ms)


def draw_routine(name: str, seed: int) -> Routine:
    """Return the routine of a seed in one of the SCENARIOS."""
    return _Author(Random(f"{name} {seed}"), SCENARIOS[name]).routine()


class _Author:
    """The generator of one routine."""

    def __init__(self, rng: Random, scenario: Scenario) -> None:
        self._rng, self._scenario = rng, scenario
        self._shape = shape = rng.choice(scenario.shapes)
        self._master = rng.randrange(shape.masters)
        self._replicas = list(range(shape.masters + self._master, shape.nodes, shape.masters))
        self._shard = [self._master, *self._replicas]
        self._servers = list(range(shape.nodes))
        self._everything = list(range(shape.nodes + scenario.sentinels))
        self._fails_over = scenario.is_cluster or scenario.sentinels > 0
        self._usual_stop = self._any_stop()

    def routine(self) -> Routine:
        """Return the routine."""
        rng, is_cluster = self._rng, self._scenario.is_cluster
        changes: dict[Callable[[], list[Step]], int] = {
            list: 4,
            self._change_logins: 5 if self._scenario.sentinels else 2,
            self._change_persistence: 2,
            self._move_directory: 1,
        }
        tasks: dict[Callable[[], list[Step]], int] = {
            self._crash_under_load: 5 * self._fails_over,
            self._restart_some: 6,
            self._roll: 2,
            self._drill: (6 if is_cluster else 3) * self._fails_over,
            self._switch_over: is_cluster,
            self._crash_repeatedly: 0 if self._fails_over else 12,
            self._restore: 2,
            self._restore_directory: 1,
            self._restore_in_two_restarts: 1,
            self._flush_without_replicas: bool(self._replicas),
            self._change_program: 3,
            self._cut_power: 3 * bool(self._replicas),
            self._restart_beside_stale_replicas: 3 * bool(self._replicas) * (self._scenario.timeout_ms < 5000),
            self._experiment_on_replica: 4 * bool(self._replicas) * (not self._fails_over),
        }
        change, task = (rng.choices(list(table), list(table.values()))[0] for table in (changes, tasks))
        persistence, waits = self._persistence(), rng.choice(((), ("WAIT",), ("WAITAOF",), ("WAIT", "WAITAOF")))
        if task == self._crash_repeatedly:
            persistence, waits = ("aof",) * self._shape.nodes, rng.choice((waits, ("WAITAOF",)))
        if task == self._crash_under_load:
            persistence = rng.choice((persistence, *((kind,) * self._shape.nodes for kind in ("aof", "synced-aof"))))
        if task == self._cut_power:
            change, persistence = list, ("aof",) * self._shape.nodes
        if change == self._move_directory and task in (self._drill, self._roll):
            change = rng.choice((change, self._save_elsewhere))
        changing, stopping, behavior = change(), task(), rng.choice(FAILOVER_BEHAVIORS)
        # After a task, the two sets may have different masters. They stay comparable only if their servers are alike.
        are_alike = len(set(persistence)) == 1 and change in (list, self._change_logins)
        for number in range(rng.choice((2, 1, 1, 0)) if are_alike else 0):
            needs_roles = number > 0 or task not in (self._restart_some, self._roll)
            stopping = self._earlier_task(needs_roles=needs_roles) + stopping
        steps = [wait(600), *changing, *stopping, wait(2000)]
        return Routine(
            self._scenario,
            self._shape,
            persistence,
            tuple(each for each in steps if each != wait(0)),
            self._master,
            waits,
            behavior,
        )

    def _earlier_task(self, *, needs_roles: bool) -> list[Step]:
        """Return a task, and the steps that prepare the next one.

        After graceful stops, an operator may take the roles for unchanged, unless the next task would then fail.
        """
        tasks = [self._restart_some, self._roll, self._crash_under_load, self._change_program]
        steps = self._rng.choice(tasks + [self._drill] * self._fails_over)()
        stops = {each.kind for each in steps if each.kind in (*STOPS, *CRASH_KINDS)}
        looks = needs_roles or not stops.issubset(GRACEFUL_STOPS)
        return [*steps, step("settle"), *[step("look-up-roles")] * looks, step("save", *self._servers), wait(500)]

    def _persistence(self) -> tuple[str, ...]:
        """Return the default persistence, one kind for all servers, one for each role, or one for each server."""
        rng, shape = self._rng, self._shape
        of_masters, of_replicas = rng.choices(PERSISTENCE, k=2)
        by_role = (of_masters,) * shape.masters + (of_replicas,) * (shape.nodes - shape.masters)
        by_server = tuple(rng.choices(PERSISTENCE, k=shape.nodes))
        return rng.choice((("rdb",) * shape.nodes, (of_masters,) * shape.nodes, by_role, by_role, by_server))

    # Changes to a running set -----------------------------------------------------------------------------------------

    def _change_logins(self) -> list[Step]:
        """End the login that replicas and Sentinels use, and give them a new one before or after that."""
        rng = self._rng
        end, renew = rng.choice((("disable-default", "use-named-user"),) * 2 + (("set-password", "use-password"),))
        pause = rng.choice((wait(1500), self._long_pause(), self._long_pause()))
        first = rng.choice(([self._master], [self._master], self._servers))
        steps = [step(end, *first), pause, step(end, *self._servers), step(renew, *self._everything)]
        if renew == "use-named-user" and rng.random() < 0.4:
            steps = rng.choice(([steps[3], pause, steps[2]], [*steps, step("rotate-password", *self._everything)]))
        return [*steps, step("await-health"), wait(500)]

    def _change_persistence(self) -> list[Step]:
        """Change the persistence of some servers. A forgetful operator leaves the configuration file as it is."""
        nodes = self._some_of_the_shard()
        steps = [step(self._rng.choice(PERSISTENCE_CHANGES), *nodes), step("await-files", *nodes)]
        return [*steps, *[step("rewrite-config", *nodes)] * (self._rng.random() < 0.7), wait(500)]

    def _move_directory(self) -> list[Step]:
        return [step("move-directory", *self._some_of_the_shard()), wait(500)]

    def _save_elsewhere(self) -> list[Step]:
        """Save a backup in another directory, and forget to set ``dir`` back. The next start uses the former one."""
        return [step("save", self._master), wait(500), step("save-elsewhere", self._master), wait(500)]

    # Tasks that stop servers ------------------------------------------------------------------------------------------

    def _restart_some(self) -> list[Step]:
        """Stop some processes and then start them, perhaps while replicas cannot log in to their master."""
        rng, everything = self._rng, self._everything
        some = rng.sample(everything, min(rng.randint(2, 4), len(everything)))
        nodes = rng.choice(([self._master], self._shard, everything, some))
        steps = self._perhaps_save(0.3)
        unlinked = [node for node in self._replicas if rng.random() < 0.2]
        if unlinked:
            steps += [step("link-down", *unlinked), self._long_pause() if self._is_patient() else wait(1500)]
        for group in self._in_any_order(nodes):
            steps += [self._stop(*group), self._short_pause()]
        steps[-1] = self._any_pause()
        for number, group in enumerate(self._in_any_order(nodes)):
            steps += [step("start", *group), self._short_pause() if number else self._any_pause()]
        return [*steps, wait(2000), step("link-up", *unlinked)] if unlinked else steps

    def _roll(self) -> list[Step]:
        """Restart one process after the other. An impatient operator does not wait until a replica has its data."""
        rng = self._rng
        nodes, pause = rng.choice((self._shard, self._everything)), rng.choice((step("await-health"), wait(200)))
        steps = self._perhaps_save(0.3)
        for node in rng.sample(nodes, len(nodes)):
            steps += [self._stop(node), self._short_pause(), step("start", node), pause]
        return steps

    def _drill(self) -> list[Step]:
        """Stop the master, wait until a replica is promoted, and start the old master again."""
        master, stop = self._master, self._rng.choice(("shutdown-nosave", "shutdown-nosave", "crash", self._any_stop()))
        steps = [*self._perhaps_save(0.8), step(stop, master), step("await-promotion", master)]
        return [*steps, wait(self._rng.choice((200, 1500))), step("start", master)]

    def _switch_over(self) -> list[Step]:
        """Promote a replica by a manual failover, and restart the old master."""
        master = self._master
        steps = [step("cluster-failover", self._rng.choice(self._replicas)), step("await-promotion", master)]
        return [*self._perhaps_save(0.5), *steps, self._stop(master), self._short_pause(), step("start", master)]

    def _crash_repeatedly(self) -> list[Step]:
        return [step("crash", self._master), step("start", self._master), step("await-health")] * CRASHES

    def _crash_under_load(self) -> list[Step]:
        """Kill the master amid writes, perhaps while its replicas lag, and restart it promptly as a supervisor does."""
        rng, master = self._rng, self._master
        return [step(rng.choice(CRASH_KINDS), master), wait(rng.choice((0, 1000, 1500))), step("start", master)]

    def _change_program(self) -> list[Step]:
        """Switch a server to redis-server and back, without touching its data. In a cluster, it leads in between."""
        rng = self._rng
        node = rng.choice((self._master, *self._shard))
        steps = [self._graceful_stop(node), step("use-redis", node), step("start", node), step("settle")]
        steps += [step("make-master", node), step("await-health"), wait(1500)] * self._scenario.is_cluster
        pause = rng.choice((self._any_pause(), wait(self._scenario.timeout_ms // 3)))
        return [*steps, self._graceful_stop(node), step("use-hashslot", node), pause, step("start", node)]

    def _restore(self) -> list[Step]:
        """Start the master from a snapshot that it has saved before an accident."""
        master = self._master
        stopped = self._rng.choice(([master], [*self._replicas, master]))
        pause = self._any_pause()
        if stopped == [master] and self._fails_over and self._rng.random() < 0.3:
            pause = step("await-promotion", master)
        steps = [*self._accident(), *map(self._graceful_stop, stopped), step("put-snapshot-back", master), pause]
        return steps + [step("start", node) for node in reversed(stopped)]

    def _restore_directory(self) -> list[Step]:
        """Stop the shard, and start the master from an archive of its whole directory."""
        stopped = self._shard[::-1]
        steps = [*self._accident(), *map(self._graceful_stop, stopped), step("put-directory-back", self._master)]
        return steps + [step("start", node) for node in self._shard]

    def _restore_in_two_restarts(self) -> list[Step]:
        """Restart the master without persistence, replace its files while it runs, and restart it again."""
        master = self._master
        restart = [self._graceful_stop(master), step("start", master), step("await-health")]
        steps = [*self._accident(), step("persistence-off", master), step("rewrite-config", master), *restart]
        return [*steps, step("swap-snapshot", master), *restart]

    def _flush_without_replicas(self) -> list[Step]:
        """Delete all keys on purpose while the replicas are down, and restart the master before they return."""
        master, replicas = self._master, self._replicas
        steps = [self._graceful_stop(*replicas), step("flush", master), self._graceful_stop(master)]
        return [*steps, step("start", master), self._short_pause(), step("start", *replicas)]

    def _cut_power(self) -> list[Step]:
        """Let the master lose the end of its AOF, after deletions that the rest of the file has."""
        master = self._master
        steps = [step("delete", master), step("note-synced", master), wait(500), step(POWER_CUT, master)]
        return [*steps, self._short_pause(), step("start", master)]

    def _restart_beside_stale_replicas(self) -> list[Step]:
        """Delete keys long after the replicas have lost their link, and restart the master, perhaps without files."""
        master, replicas = self._master, self._replicas
        steps = [step("shorten-validity", *self._servers), step("link-down", *replicas), step("delete", master)]
        steps += [wait(2 * (self._scenario.timeout_ms or STANDALONE_TIMEOUT_MS) + 3000), self._stop(master)]
        steps += [step("lose-data-files", master)] * (self._rng.random() < 0.5)
        return [*steps, step("start", master), self._short_pause(), step("link-up", *replicas)]

    def _experiment_on_replica(self) -> list[Step]:
        """Detach a replica for a test, and point it back at its master while that is down."""
        master, replica = self._master, self._replicas[0]
        steps = [step("pause-clients"), step("save", master), step("detach", replica), step("experiment", replica)]
        steps += [self._stop(master), step("attach", replica, master), step("start", master)]
        return [*steps, step("resume-clients")]

    def _accident(self) -> list[Step]:
        return [step("back-up", self._master), wait(500), step("flush", self._master), wait(500)]

    # Choices ----------------------------------------------------------------------------------------------------------

    def _perhaps_save(self, probability: float) -> list[Step]:
        return [step("save", *self._shard), wait(500)] if self._rng.random() < probability else []

    def _some_of_the_shard(self) -> list[int]:
        return self._rng.choice(([self._master], self._replicas or self._shard, self._shard))

    def _in_any_order(self, nodes: Sequence[int]) -> list[list[int]]:
        """Return groups of nodes: all at once, or each alone with masters first, with replicas first, or at random."""
        singles = [[node] for node in sorted(nodes)]
        return self._rng.choice(([list(nodes)], singles, singles[::-1], self._rng.sample(singles, len(singles))))

    def _any_stop(self) -> str:
        return self._rng.choices(list(STOPS), list(STOPS.values()))[0]

    def _stop(self, *nodes: int) -> Step:
        return step(self._usual_stop if self._rng.random() < 0.7 else self._any_stop(), *nodes)

    def _graceful_stop(self, *nodes: int) -> Step:
        return step(self._rng.choice(("sigterm", "shutdown")), *nodes)

    def _short_pause(self) -> Step:
        return wait(self._rng.choice(SHORT_PAUSES_MS))

    def _long_pause(self) -> Step:
        """Return a pause after which an unresponsive master has been replaced."""
        return wait(self._scenario.timeout_ms + 8000 * self._fails_over)

    def _any_pause(self) -> Step:
        return self._long_pause() if self._is_patient() else self._short_pause()

    def _is_patient(self) -> bool:
        """Return whether a pause outlasts the timeout. The longer the timeout, the rarer is that."""
        return self._fails_over and self._rng.randrange(self._scenario.timeout_ms) < PATIENCE_MS
