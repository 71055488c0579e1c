"""The node's interface to the operating system: files.py, network.py, poller.py, process.py and loop.py.

All I/O of the server goes through ``MACHINE``, whose parts make the real system calls and contain no logic. The
simulator replaces them (cluster/simulation/system/) and the clocks (cluster/base/clock.py) to run the real node, so a
new call here needs a simulated counterpart. tests/test_architecture.py checks that the server makes no such call
elsewhere.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Final

from cluster.base.machine.files import FileSystem
from cluster.base.machine.network import Network
from cluster.base.machine.process import Process

if TYPE_CHECKING:
    from cluster.base.machine.loop import Loop


class Machine:
    """The operating system interfaces in use, real or simulated."""

    def __init__(self) -> None:
        self.files = FileSystem()
        self.network = Network()
        self.process = Process()

    @cached_property
    def loop(self) -> Loop:
        """The interface to trio, which is imported on first use."""
        from cluster.base.machine.loop import Loop  # noqa: PLC0415 - The CLI must not wait for the import of trio.

        return Loop()


MACHINE: Final = Machine()
