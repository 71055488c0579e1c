"""The time that a test gives a node, by DEBUG FAULT TIME or at the node's start.

This module sets ``clock.SHIFT``. A setting is two words: ``RUNS`` and the lead over the system's clock in ms, or
``STOPS`` and a Unix time in µs.

Only the data's time changes. The timeouts of blocked clients run in real time, so that they end under a stopped clock
too. A step forward shortens them by its length.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import CommandError, ConfigError
from cluster.base.machine import MACHINE
from cluster.node.faults.command_faults import LATE_REPLY
from cluster.store.keyspace.expiry import Left, expire_due
from cluster.store.sessions.session import CLIENT_UNBLOCK_KINDS

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.monitoring.log import Log
    from cluster.node.server import Server

VARIABLE: Final = "HASHSLOT_TEST_TIME"
"""The environment variable with the setting for the start. It counts only if enable-debug-command allows DEBUG."""
_YEAR_10000_US: Final = 253_402_300_800_000_000
_EXPIRE_STEP_US: Final = 100_000


def set_at_start(settings: Settings, log: Log) -> None:
    """Take the setting from the environment. The load of the data must not drop keys by the system's time."""
    text = os.environ.get(VARIABLE)
    if text and settings.enable_debug_command != "no":
        try:
            _take(text.split())
        except ValueError:
            raise ConfigError(f"Invalid value of {VARIABLE}: {text}") from None
        log.warning(f"A test has set the data clock: {VARIABLE}={text}")


def move_forward(server: Server, ahead_ms: int) -> None:
    """Carry out DEBUG FAULT CLOCK."""
    if ahead_ms < clock.SHIFT.ahead_ms or server.dispatcher.is_in_transaction:
        raise CommandError(b"ERR The clock only moves forward, and not inside a transaction")
    set_clock(server, ["RUNS", str(ahead_ms)])


def set_clock(server: Server, words: list[str]) -> None:
    """Set the clock, and do at once what is due: expire keys, and time out clients. Raises ValueError."""
    if server.dispatcher.is_in_transaction:
        raise CommandError(b"ERR The clock cannot be set inside a transaction")
    before_ms = clock.unix_ms()
    _take(words)
    if MACHINE.process.owns_interpreter:
        os.environ[VARIABLE] = " ".join(words) if clock.is_shifted() else ""  # For DEBUG RESTART.
    server.keyspace.renew_time()
    now_ms = server.keyspace.now_ms
    if _may_delete(server):
        while expire_due(server.keyspace, _EXPIRE_STEP_US) is not Left.NOTHING:
            pass
        server.dispatcher.end_unit(is_atomic=False)
    if now_ms > before_ms:
        shorten_waits(server, (*CLIENT_UNBLOCK_KINDS, LATE_REPLY), now_ms - before_ms)


def shorten_waits(server: Server, kinds: tuple[str, ...], by_ms: int) -> None:
    """Let the timeouts of the clients that are blocked in these ways come earlier."""
    for client in list(server.sessions.by_id.values()):
        if client.blocked is not None and client.blocked.kind in kinds:
            server.sessions.shorten_wait(client, by_ms)


def _take(words: list[str]) -> None:
    mode, text = words
    number = int(text)
    if mode.upper() == "STOPS" and 0 <= number < _YEAR_10000_US:
        clock.SHIFT.ahead_ms, clock.SHIFT.stopped_us = 0, number
    elif mode.upper() == "RUNS" and 0 <= clock.system_unix_us() + number * 1000 < _YEAR_10000_US:
        clock.SHIFT.ahead_ms, clock.SHIFT.stopped_us = number, -1
    else:
        raise ValueError(words)


def _may_delete(server: Server) -> bool:
    """Return whether the cron would delete expired keys now."""
    is_held = server.pauses.holds_writes() or server.loader.is_loading or server.replication.state.awaits_election
    return server.debug.active_expire and not is_held and not server.settings.import_mode
