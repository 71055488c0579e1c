"""Worlds for applications. Most tests need no server. A sleep inside a run passes only virtual time."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from cluster.simulation.application.hosting import Hosting, hosting
from cluster.simulation.world import World


class Stage:
    """A world with a running application."""

    def __init__(self, world: World, hosts: Hosting) -> None:
        self.world, self.hosts = world, hosts
        self.results: list[Any] = []

    def start(self, main: Callable[[], object]) -> Any:
        instance = self.hosts.add(main)
        instance.on_yield = instance.on_return = self.results.append
        instance.start()
        return instance

    def run(self, main: Callable[[], object], instances: int = 1) -> list[Any]:
        """Run instances to their end, and return all results."""
        started = [self.start(main) for _ in range(instances)]
        self.world.run_until(lambda: not any(instance.is_running for instance in started), 100_000)
        for instance in started:
            if instance.failure is not None:
                raise instance.failure
        return self.results


@contextlib.contextmanager
def _stage(seed: int = 1, *, has_server: bool = False) -> Iterator[Stage]:
    world = World(seed)
    if has_server:
        world.start_servers(1)
    with hosting(world, local_ports={6379: lambda: (world.nodes[0].ip, 6379)} if has_server else {}) as hosts:
        yield Stage(world, hosts)


@pytest.fixture
def stage() -> Any:
    """Provide the function that opens a :class:`Stage`."""
    return _stage
