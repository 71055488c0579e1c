"""Runs instances of an unmodified application in a simulated world.

    with hosting(world, local_ports={6379: lambda: (world.nodes[0].ip, 6379)}) as hosts:
        instance = hosts.add(main)
        instance.start()
        world.run_until(lambda: instance.has_finished)

The patched standard library applies to the calling thread, to the instances, and to the threads that these start. Nodes
and all other threads see the original one (scheduling.py, names.py).

All instances share one interpreter. Locks (locks.py), clients and executors (clients.py) and random state are always
per instance, and module globals on request (isolation.py). Files are real.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from cluster.simulation.application import (
    clients,
    clocks,
    guards,
    locks,
    lookup,
    loops,
    order,
    polling,
    postgres,
    randomness,
    signals,
    sockets,
    sqlite,
    threads,
    tls,
)
from cluster.simulation.application.garbage import Collector, manual_collection, silence
from cluster.simulation.application.instance import AppInstance
from cluster.simulation.application.isolation import Isolation, with_process_setup
from cluster.simulation.application.names import Patcher
from cluster.simulation.application.packages import Packages
from cluster.simulation.application.process import ApplicationHost
from cluster.simulation.application.run import LocalPorts, Run
from cluster.simulation.application.scheduling import CallingThread

if TYPE_CHECKING:
    from cluster.simulation.world import World

_MODULES: Final = (
    *(clients, clocks, guards, locks, lookup, loops, order),
    *(polling, postgres, randomness, signals, sockets, sqlite, threads, tls),
)
_PATCHER: Final = Patcher({path: patch for part in _MODULES for path, patch in part.PATCHES.items()})


class Hosting:
    """The machines of an application."""

    def __init__(self, world: World, run: Run) -> None:
        self._network, self._run = world.network, run
        self._first = sum(isinstance(host, ApplicationHost) for host in world.network.hosts.values())
        self.test = ApplicationHost(run, world.network, "test", self._first)
        """The machine of the calling thread."""
        self.instances: list[AppInstance] = []

    def add(self, main: Callable[[], object]) -> AppInstance:
        """Add a machine for a function, a coroutine function, or a generator function of either kind. Start nothing."""
        count, isolation = len(self.instances), self._run.isolation
        main = main if isolation is None else with_process_setup(main)
        instance = AppInstance(self._run, self._network, f"app{count}", self._first + 1 + count, main)
        self.instances.append(instance)
        if isolation is not None:
            isolation.fork(instance)
        return instance

    def add_service(self, address: int | str) -> None:
        """Let the application reach a real port of localhost, or a real Unix socket."""
        if address in self._run.local_ports:
            raise ValueError(f"localhost:{address} leads to the simulated servers, so it cannot be a real service")
        if self._run.threads and not self._run.services.addresses:  # Their seccomp filters cannot be changed.
            raise RuntimeError("add services before starting any instance or thread")
        self._run.services.add(address)
        postgres.prepare(self._run)


@contextlib.contextmanager
def hosting(
    world: World,
    *,
    local_ports: LocalPorts = MappingProxyType({}),
    is_server_name: Callable[[str, int], bool] = lambda _name, _port: False,
    isolated: Packages | None = None,
) -> Iterator[Hosting]:
    """Let the calling thread be the process of the machine "test". The world runs while that thread waits.

    The end of the block kills all instances. It raises a refusal, or a failure of the world during a wait of the
    calling thread, even if the block has caught that exception.
    """
    run = Run(world.scheduler, local_ports, is_server_name)
    hosts = Hosting(world, run)
    process = hosts.test.process = hosts.test.new_process()
    thread = process.main = CallingThread(process)
    run.processes.append(process)
    guards.listen_to_audit_events()
    real_sockets = guards.RealSockets(run)
    with (
        run.services.cleanup,
        manual_collection(),
        _PATCHER,
        randomness.fresh_uuids(),
        loops.without_present_loop(),
        thread,
    ):
        collector = Collector(run)
        if isolated is not None:
            run.isolation = Isolation(isolated)
            run.isolation.fork(hosts.test)
        world.scheduler.on_return = lambda: run.switch_to(process)
        run.switch_to(process)
        try:
            locks.require_effect(thread)
            yield hosts
        except Exception:
            real_sockets.check()
            if run.failure is None:
                raise
        else:
            real_sockets.check()
            if run.failure is None:
                world.scheduler.raise_failure()
        finally:
            _end(run, collector)
    if run.failure is not None:
        raise run.failure


def _end(run: Run, collector: Collector) -> None:
    """Kill all processes, and let their threads, tasks and finalizers end while they can reach nothing."""
    run.is_ending, run.scheduler.on_return = True, lambda: None
    try:
        with silence():
            for process in run.processes:
                process.end()
            for thread in list(run.threads.values()):
                thread.unwind()
            for process in run.processes:
                loops.close_loops(process)
                process.handlers.clear()
                process.exit_functions.clear()
            run.switch_to(None)
            run.isolation = None
            clients.restore(run)
            run.holds.clear()
            run.empty_queues.clear()
            collector.collect_the_rest()
    finally:
        run.switch_to(None)
        with contextlib.suppress(BaseException):
            run.scheduler.raise_failure()  # The block has raised this failure, or an earlier one.
