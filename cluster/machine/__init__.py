"""The edge between a node and its machine: files, network, process and event loop. The clocks are in cluster/clock.py.

Role        All input and output of the server passes ``MACHINE``. Its parts make the real system calls. The simulator
            replaces them while one of its processes runs (cluster/simulation/system/), so it runs the real node.
Invariants  The parts decide nothing. A new call here needs its counterpart in the simulator. tests/test_architecture.py
            checks that no other module of the server makes such calls.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Final

from cluster.machine.files import Files
from cluster.machine.network import Network
from cluster.machine.process import Process

if TYPE_CHECKING:
    from cluster.machine.loop import Loop


class Machine:
    """The machine of the code that runs now."""

    def __init__(self) -> None:
        self.files = Files()
        self.network = Network()
        self.process = Process()

    @cached_property
    def loop(self) -> Loop:
        """The event loop's part."""
        from cluster.machine.loop import Loop  # noqa: PLC0415 - The CLI must not wait for the import of trio.

        return Loop()


MACHINE: Final = Machine()
