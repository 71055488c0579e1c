"""The steps of an operator in a simulation. routines.py puts them in order, and promises.py judges the result.

Invariants  A step returns when it is done, as a command in a shell does. A step that does not apply does nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.machines.stopping import Shutdown

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

STOP_MS_MAX: Final = 60_000


def _working(machines: list[Machine]) -> Iterator[SimulatedServer]:
    """Return the servers that run commands now."""
    return (each for each in machines if isinstance(each, SimulatedServer) and each.is_awake and not each.is_loading)


def _wait(world: AnySimulation, _machines: list[Machine], value: int) -> None:
    world.run(value)


def _shutdown(*, save: bool | None = None, now: bool = False) -> Perform:
    def stop(world: AnySimulation, machines: list[Machine], _value: int) -> None:
        """Tell all these processes to stop, and wait until they have ended."""
        awake = [machine for machine in machines if machine.is_awake]
        for machine in awake:
            if isinstance(machine, SimulatedServer):
                Shutdown(machine, save=save, now=now).begin()
            else:
                machine.shut_down()

        def have_ended() -> bool:
            return not any(machine.is_running for machine in awake)

        world.run_until(have_ended, STOP_MS_MAX)

    return stop


def _save(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    for server in _working(machines):
        server.save()


def _flush(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Send FLUSHALL to masters: the accident that a backup is for."""
    for server in _working(machines):
        if not server.refuses_writes():
            world.history.flushed(server)
            server.execute((b"FLUSHALL",))
            if server.settings.save:
                server.save()


def _copy_data(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Save a snapshot and keep a copy of it. Unlike ``back-up``, the copy has no nodes.conf."""
    for server in _working(machines):
        server.save()
        server.data_backup = server.disk.snapshot


def _put_data_back(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Replace the data files of a server that is down by the copy of the last ``copy-data``."""
    for server in machines:
        if isinstance(server, SimulatedServer) and not server.is_running and server.data_backup is not None:
            server.disk.snapshot, server.disk.log = server.data_backup, []
            server.disk.copied_ms = world.now_ms
            if server.settings.appendonly:
                server.disk.rewrite_log(server.data_backup.data_set())
            world.history.restored(server)


def _link_down(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Give servers a wrong ``masterauth``, and close their links to the master. All other connections work."""
    for server in _working(machines):
        server.has_wrong_password = True
        if (link := server.replication_adapter.link) is not None:
            server.world.network.reset_link(link.socket)


def _link_up(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    for server in machines:
        if isinstance(server, SimulatedServer):
            server.has_wrong_password = False


OPERATOR_STEPS: Final[dict[str, Perform]] = {
    "wait": _wait,
    "sigterm": _shutdown(),
    "shutdown": _shutdown(),
    "shutdown-save": _shutdown(save=True),
    "shutdown-nosave": _shutdown(save=False),
    "shutdown-now": _shutdown(now=True),
    "save": _save,
    "flush": _flush,
    "copy-data": _copy_data,
    "put-data-back": _put_data_back,
    "link-down": _link_down,
    "link-up": _link_up,
}
"""The function for each step. ``kill-all`` and ``start`` of faults.py are steps too."""
