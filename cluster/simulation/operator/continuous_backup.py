"""Runs ``backup --follow`` beside the faults of an episode, and restores some of its points.

The follower must survive, and must have a new usable point soon after the world has converged. At each restored point,
every key has a value that its rightful master has had within the point's window. The real code replays the files, with
a simulated server in the place of the temporary process.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar, cast

from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.catalog import Position
from cluster.admin.continuous.format_file import is_archive
from cluster.admin.continuous.points import Point
from cluster.admin.continuous.rebuild import replay_input
from cluster.admin.continuous.replay import play_master
from cluster.base.machine import MACHINE
from cluster.simulation.checkers.texts import short
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.machines.cli import Cli, contact
from cluster.simulation.machines.external_server import ExternalServer
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.operator.canary_keys import Content, importers_of, joined, keys_of, owner_of
from cluster.simulation.operator.loading import changes_in, or_vanished
from cluster.simulation.steps.flow import Steps
from cluster.simulation.system.descriptors import READ
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.system.sockets import SimulatedSocket
from cluster.simulation.world import World

DIRECTORY: Final = "/continuous"
_RESTORES: Final = 3
_LOOK_MS: Final = 500
_PATIENCE_MS: Final = 30_000
"""That includes the delay between repeated bases."""

T = TypeVar("T")


class Following:
    def __init__(self, world: World, options: tuple[str, ...]) -> None:
        self._world, self._options = world, options
        self._follower = Cli(world, "follower")
        self._reader = self._follower.beside()
        self._states: list[tuple[int, Content | None]] = []
        """The values of the rightful masters from each time on. None: they were not observed."""
        self._changes: object = None

    def execute(self, duration_ms: int, fault: str) -> None:
        world, follower = self._world, self._follower
        self._start()
        self._watch(world.rng.randint(0, duration_ms))
        if fault != "none":
            follower.crash_later(world.rng.randint(1, 30), cuts_power=fault == "cut-power")
            self._watch(duration_ms, lambda: not follower.is_running)
            follower.kill()
            self._watch(world.rng.choice((0, 200, 1500)))
            self._start()
        self._watch(duration_ms)
        self._watch(_PATIENCE_MS, lambda: not world.scripts)
        self._states.append((world.now_ms, None))
        self._changes = None
        world.heal()
        self._await_new_point()
        follower.cut_power()
        points = [point for point in self._usable_points() if self._states_in(point)]
        for point in [points[-1], *world.rng.sample(points[:-1], min(len(points), _RESTORES) - 1)]:
            self._check(point)

    def _start(self) -> None:
        world = self._world
        nodes = [node for node in world.present if node.in_cluster] or [owner_of(world, world.slots[0])]
        self._follower.start("backup", contact(world.rng.choice(nodes)), DIRECTORY, "--follow", *self._options)

    def _await_new_point(self) -> None:
        world, follower, since_ms = self._world, self._follower, self._world.now_ms
        while not any(point.began_ms - UNIX_OFFSET_MS > since_ms for point in self._usable_points()):
            if not follower.is_running:
                if follower.has_printed(">>> Following"):
                    world.fail(f"the follower has ended: {follower.lines[-3:]}")
                self._start()  # Its contact was down, and the service manager tries again.
            if world.now_ms - since_ms > _PATIENCE_MS:
                world.fail(f"the follower has no new restore point: {follower.lines[-3:]}")
            self._watch(_LOOK_MS)

    def _watch(self, limit_ms: int, until: Callable[[], bool] = bool) -> None:
        world = self._world

        def note_state() -> bool:
            if (changes := changes_in(world)) != self._changes:
                self._changes = changes
                self._states.append((world.now_ms, {item: self._rightful_value(item) for item in world.clients.items}))
            return until()

        note_state()
        world.scheduler.run_until(world.now_ms + limit_ms, note_state)

    def _rightful_value(self, item: Item) -> Value:
        world = self._world
        holders = [owner_of(world, item.slot), *importers_of(world, item.slot)]
        return joined(item, [world.checker.files[node].values.get(item) for node in holders])

    def _states_in(self, point: Point) -> list[Content]:
        """Return the states within the window of a point, or none if a part of it was not observed."""
        began_ms, ended_ms = point.began_ms - UNIX_OFFSET_MS, point.ended_ms - UNIX_OFFSET_MS
        earlier = [state for at_ms, state in self._states if at_ms < began_ms][-1:]
        states = earlier + [state for at_ms, state in self._states if began_ms <= at_ms <= ended_ms]
        return [] if None in states else cast(list[Content], states)

    def _read(self, work: Callable[[], T]) -> T:
        """Run a function in a process on the follower's disk."""
        results: list[T] = []

        def program() -> int:
            results.append(work())
            return 0

        self._reader.run(program)
        if self._reader.is_running:
            self._watch(_PATIENCE_MS, lambda: not self._reader.is_running)
        if not results:
            self._world.fail("reading the continuous backup does not end")
        return results[0]

    def _usable_points(self) -> list[Point]:
        def read() -> list[Point]:
            if not is_archive(DIRECTORY):
                return []
            catalog = (archive := Archive(DIRECTORY)).read_catalog()
            records = (record for file in archive.point_files() for record in archive.read_records(file))
            return [record for record in records if isinstance(record, Point) and record.is_usable(catalog)]

        return self._read(read)

    def _check(self, point: Point) -> None:
        world, states = self._world, self._states_in(point)
        shards = [(shard, self._replay(at)) for shard, at in zip(point.shards, point.positions, strict=True)]
        for item in world.clients.items:
            owned = [found for shard, found in shards if any(a <= item.slot <= b for a, b in shard.slots)]
            imported = [found for shard, found in shards if item.slot in shard.importing]
            restored = joined(item, [found[item] for found in owned + imported])
            allowed = or_vanished(world, (state[item] for state in states))
            is_torn = imported and all(
                key in keys
                for key, *keys in zip(*(keys_of(item, value) for value in (restored, *allowed)), strict=True)
            )
            if restored not in allowed and not is_torn:
                at_ms = point.ended_ms - UNIX_OFFSET_MS
                world.fail(f"the restore point of {at_ms} ms has {item} as {short(restored)}, not in {short(allowed)}")

    def _replay(self, position: Position) -> Content:
        server = ExternalServer(self._world)
        server.command("CONFIG", "SET", "masterauth", "secret")

        def serve() -> None:
            archive = Archive(DIRECTORY)
            route = archive.read_catalog().route(position)
            assert route is not None, "a usable point has no route"
            with MACHINE.network.socket(SimulatedSocket.family) as listener:
                listener.bind((self._reader.ip, PORT))
                listener.listen(1)
                self._reader.process.wait_for(cast(SimulatedSocket, listener).end, READ, _PATIENCE_MS)
                play_master(listener, b"secret", replay_input(archive, route, lambda _size: None), lambda: True)

        def connect() -> None:
            server.try_command("REPLICAOF", self._reader.ip, PORT)

        self._world.scheduler.after(5, connect)
        self._read(serve)
        content = {item: item.value_on(server) for item in self._world.clients.items}
        server.kill()
        return content


def follow(world: World, _nodes: list[Node], duration_ms: int, fault: str, *options: str) -> None:
    """Follow for up to three times a duration. The follower meets the fault ``none``, ``kill`` or ``cut-power``."""
    Following(world, options).execute(duration_ms, fault)


STEPS: Final[Steps] = {"continuous-backup": follow}
