"""The first steps of a server's process: it reads the configuration and opens the client ports.

Importing the rest takes most of the start-up time, so it comes afterwards, and clients wait instead of being refused.
A process imports Sentinel, cluster mode and the plain port only if it is configured for them, and some other parts at
their first use. imports.py keeps the source of those, so they work after an upgrade has replaced their files. It cannot
keep a compiled module, so no late import may be the first to need one.
"""

from __future__ import annotations

import importlib
import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Final

from cluster import __version__
from cluster.base.compat.table import REDIS_7_0
from cluster.base.errors import ConfigError, reason_of
from cluster.base.machine import MACHINE
from cluster.node.clients.listening import clean_up_after_failure, listen_at_start, raise_descriptor_limit
from cluster.node.config.command_line import HELP, NO_CHECKER, Action, LaunchOptions, parse_command_line, version_line
from cluster.node.config.live import Config
from cluster.node.monitoring.log import Log, log_start
from cluster.node.process.background import hold_standard_streams
from cluster.node.process.signals import postpone_signals
from cluster.node.process.supervision import Supervisor
from cluster.node.process.system_checks import print_checks
from cluster.store.sessions.registry import load_command_table, recorded_names

if TYPE_CHECKING:
    from cluster.node.server import Server

IMPORTED_IF_CONFIGURED: Final = (
    "cluster.node.cluster_mode",
    "cluster.node.plain.port",
    "cluster.node.startup.sentinel",
)
IMPORTED_AT_FIRST_USE: Final = (
    "cluster.node.migration.export_link",
    "cluster.node.migration.import_link",
    "cluster.store.scripting.debugger",
)
"""The parts that take only milliseconds. cluster/base/late_imports.py has those that a thread imports."""


def import_everything() -> None:
    """Import what any configuration needs, in a process that will run or fork many servers."""
    for name in ("cluster.node.startup.start", *IMPORTED_IF_CONFIGURED, *IMPORTED_AT_FIRST_USE):
        importlib.import_module(name)
    load_command_table(REDIS_7_0)  # This imports the commands of all compatibility modes.


def run_process(argv: list[str], on_server: Callable[[Server], None] = lambda _server: None) -> int:
    """Run a node as ``argv`` says; return the exit code. ``on_server`` gets the server when it is built."""
    if MACHINE.process.owns_interpreter:
        hold_standard_streams()
    MACHINE.process.on_signal(signal.SIGCHLD, signal.SIG_DFL)  # If it stays ignored, the result of a save is lost.
    options = parse_command_line(argv)
    if options.action is Action.VERSION:
        print(version_line(__version__))
        return 0
    if options.action is Action.HELP:
        print(HELP, file=sys.stderr)
        return 1
    if options.action is Action.NO_CHECKER:
        print(NO_CHECKER.format(name=os.path.basename(options.program)), file=sys.stderr)
        return 1
    if options.action is Action.CHECK_SYSTEM:
        return 0 if print_checks() else 1
    try:
        config = Config.load(
            options, command_names=_command_names(options), locks_file=MACHINE.process.owns_interpreter
        )
    except ConfigError as failure:
        if str(failure):
            print(failure, file=sys.stderr)
        return 1
    try:
        return _run(options, config, on_server)
    except ConfigError as failure:
        config.log.warning(str(failure))
    except Exception as failure:
        report_end(config.log, failure)
    return 1


def _run(options: LaunchOptions, config: Config, on_server: Callable[[Server], None]) -> int:
    if options.sentinel_mode:
        from cluster.node.startup.sentinel import run_sentinel  # noqa: PLC0415

        return run_sentinel(options, config, on_server)
    settings, log = config.settings, config.log
    supervisor = Supervisor(log)
    supervisor.begin(settings)
    postpone_signals()
    log_start(log, program=options.program, has_arguments=options.has_arguments)
    if MACHINE.process.owns_interpreter:
        raise_descriptor_limit(settings, log)
    log.role = lambda: "S" if settings.replicaof is not None and not settings.cluster_enabled else "M"
    log.main_pid = MACHINE.process.pid()
    listeners = listen_at_start(settings, log)
    if listeners is None:
        return 1
    from cluster.node.startup.start import run_node  # noqa: PLC0415

    try:
        return run_node(config, supervisor, listeners, on_server)
    finally:
        clean_up_after_failure(listeners, settings)


def _command_names(options: LaunchOptions) -> Iterator[bytes]:
    """Yield the names of all commands, for rename-command."""
    if options.sentinel_mode:
        from cluster.node.sentinel.command_table import sentinel_records  # noqa: PLC0415

        return (record[0].encode() for record in sentinel_records(REDIS_7_0))
    return recorded_names()


def report_end(log: Log, failure: Exception) -> None:
    """Log the exception that ends the process, because standard error may lead nowhere."""
    MACHINE.process.release_reserve()
    for line in "".join(traceback.format_exception(failure)).splitlines():
        log.warning(line)
    log.warning(f"Terminated by an unexpected error: {type(failure).__name__}: {reason_of(failure)}")
