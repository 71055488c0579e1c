"""A simulated machine with one process: power, clocks, and a process that is started, stopped and killed.

Invariants  What the process has planned ends with it. While it is stopped or starts, its kernel keeps what arrives. A
            planned crash can happen between any two steps of the process.
Units       Milliseconds. Every machine has its own monotonic clock and its own wall clock.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.network import Action, Data, End

UNIX_OFFSET_MS: Final = 1_700_000_000_000
CLOCK_STEP_MS: Final = 1_000_003
"""The difference between the monotonic clocks of two machines. A time of another machine means nothing."""
_LOOK_MS: Final = 100


class Machine:
    """A process with its machine. ``stop`` and ``resume`` act as SIGSTOP and SIGCONT, ``kill`` as SIGKILL."""

    def __init__(self, world: AnySimulation, index: int, name: str, ip: str) -> None:
        self.world = world
        self.index = index
        self.name = name
        self.ip = ip
        self.rng = random.Random(world.rng.getrandbits(64))
        self.clock_offset_ms = index * CLOCK_STEP_MS
        self.unix_offset_ms = UNIX_OFFSET_MS - self.clock_offset_ms
        self._clock_gain = self._gains_since_ms = 0
        self.is_running = False
        self.is_powered = True
        self.is_stopped = False
        self.is_starting = False
        """True while the process loads its own data. It accepts no connection then."""
        self.incarnation = 0
        self.started_ms = 0
        """The time of the last start, in the world's time."""
        self.ended_ms = self.resumed_ms = 0
        """The times of the last end, and of the last end of a stop, in the world's time."""
        self.effects_until_crash: int | None = None
        self.has_lost_proxy = False
        """True while a proxy that all connections pass has ended."""
        self.log: list[str] = []
        self._kernel_queue: list[Action] = []

    def __repr__(self) -> str:
        return self.name

    @property
    def now_ms(self) -> int:
        """The monotonic clock of this machine."""
        now_ms = self.world.now_ms
        return now_ms + self.clock_offset_ms + (now_ms - self._gains_since_ms) * self._clock_gain // 1000

    def set_clock_gain(self, per_mille: int) -> None:
        """Let the clocks of this machine run faster than the world's time from now on."""
        self.clock_offset_ms = self.now_ms - self.world.now_ms
        self._clock_gain, self._gains_since_ms = per_mille, self.world.now_ms

    @property
    def is_awake(self) -> bool:
        return self.is_running and not self.is_stopped

    def note(self, text: str) -> None:
        """Add a line to the log of the process."""
        self.log.append(f"{self.world.now_ms} {text}")
        self.world.trace(self.name, text)

    def after(self, delay_ms: int, action: Action) -> None:
        """Run ``action`` in this process after ``delay_ms``, unless the process has ended by then."""
        incarnation = self.incarnation

        def run() -> None:
            if self.is_running and self.incarnation == incarnation:
                self.deliver(action)

        self.world.scheduler.after(delay_ms, run)

    def deliver(self, action: Action) -> None:
        """Run ``action`` in the process: at once, or after it is resumed or has started."""
        if self.is_stopped or self.is_starting:
            self._kernel_queue.append(action)
        elif self.is_running:
            action()

    # -- the process ----------------------------------------------------------------------------------

    def start(self, *, after_power_loss: bool = False) -> None:
        """Start the process from its disk. ``after_power_loss``: only what was synced is there."""
        assert not self.is_running
        if after_power_loss:
            self.cut_power()
        self.is_running = self.is_powered = self.is_starting = True
        self.is_stopped = False
        self.incarnation += 1
        self.started_ms = self.world.now_ms
        incarnation, load_ms = self.incarnation, self.prepare_start()

        def finish() -> None:
            if self.is_stopped:
                self.world.scheduler.after(_LOOK_MS, finish)
            elif self.is_running and self.incarnation == incarnation:
                self.is_starting = False
                self.finish_start()
                self._run_queue()

        if load_ms:
            self.world.scheduler.after(load_ms, finish)
        else:
            finish()

    def prepare_start(self) -> int:
        """Read the configuration. Return how long the process needs to load its data."""
        raise NotImplementedError

    def finish_start(self) -> None:
        """Begin to work."""
        raise NotImplementedError

    def kill(self) -> None:
        """End the process at once. Its kernel closes the connections, and resets them if there is unread data."""
        if self.is_running:
            has_unread = bool(self._kernel_queue)
            self.end()
            for end in self.world.network.links_of(self):
                self.world.network.close(end, is_reset=has_unread)
                end.is_open = False

    def shut_down(self) -> None:
        """End the process in order."""
        self.kill()

    def cut_power(self) -> None:
        """Switch the machine off. Its connections are not closed, and what was not synced is lost."""
        if self.is_running:
            self.end()
        self.is_powered = False
        self.world.network.vanish(self)
        self.lose_unsynced_data()

    def lose_unsynced_data(self) -> None:
        """Forget all that is not on disk."""

    def end(self) -> None:
        """Forget what ends with the process."""
        self.is_running = self.is_stopped = self.is_starting = False
        self._kernel_queue.clear()
        self.effects_until_crash = None
        self.ended_ms = self.world.now_ms

    def stop(self) -> None:
        """Stop the process. Its kernel goes on receiving."""
        self.is_stopped = True

    def resume(self) -> None:
        """Continue the process, which then gets all that its kernel received."""
        if self.is_stopped:
            self.is_stopped = False
            self.resumed_ms = self.world.now_ms
            self._run_queue()

    def _run_queue(self) -> None:
        waiting, self._kernel_queue = self._kernel_queue, []
        for action in waiting:
            self.deliver(action)

    def goes_on(self) -> bool:
        """Return whether the process is still there before its next step. A planned crash ends it here."""
        if self.effects_until_crash is not None:
            self.effects_until_crash -= 1
            if self.effects_until_crash < 0:
                self.kill()
        return self.is_running

    # -- the network (see network.Host) -----------------------------------------------------------------

    def accepted(self, peer_ip: str, port: int) -> End | None:
        raise NotImplementedError

    def on_connected(self, end: End, peer_ip: str) -> None:
        raise NotImplementedError

    def on_connect_failed(self, end: End) -> None:
        raise NotImplementedError

    def on_closed(self, end: End) -> None:
        raise NotImplementedError

    def on_reset(self, end: End) -> None:
        self.on_closed(end)

    def on_message(self, end: End, message: Data) -> None:
        raise NotImplementedError

    # -- operators ------------------------------------------------------------------------------------

    def set_disk_failing(self, is_failing: bool) -> None:
        """Make every write to the disk fail, because it is full or read-only; or repair it."""
        raise NotImplementedError

    def back_up(self) -> None:
        """Copy the disk."""

    def restore(self) -> None:
        """Replace the disk by the last copy."""

    def fail_over(self, mode: FailoverMode) -> None:
        """Order a failover here. Raises CommandError if it is refused."""
        raise CommandError(b"ERR this process takes no such order")

    def replicate(self, master: Machine) -> None:
        """Make this process a replica of another one. Raises CommandError if that is refused."""
        raise CommandError(b"ERR this process takes no such order")
