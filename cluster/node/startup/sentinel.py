"""The start and end of a Sentinel process. Steps and messages are those of redis-sentinel."""

from __future__ import annotations

import gc
import os
import sys
from collections.abc import Callable

import trio

from cluster.base import clock
from cluster.base.errors import ConfigError
from cluster.base.machine import MACHINE
from cluster.node.clients.listening import (
    clean_up_after_failure,
    listen_at_start,
    raise_descriptor_limit,
    remove_unix_socket,
)
from cluster.node.config.command_line import LaunchOptions
from cluster.node.config.live import Config
from cluster.node.config_changes import SettingsListeners
from cluster.node.cron import Cron
from cluster.node.monitoring.log import log_mode, log_start
from cluster.node.process import imports
from cluster.node.process.background import write_pid_file
from cluster.node.process.signals import handle_signals, postpone_signals
from cluster.node.process.supervision import Supervisor
from cluster.node.process.system_checks import warn_of_backlog
from cluster.node.sentinel import configuration
from cluster.node.sentinel.adapter import SentinelAdapter
from cluster.node.sentinel.command_table import build_command_table, sentinel_records
from cluster.node.sentinel.commands import SentinelCommands
from cluster.node.server import Server
from cluster.node.startup.ports import start_listening
from cluster.node.threads import Resolver
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import SentinelState


def run_sentinel(options: LaunchOptions, config: Config, on_server: Callable[[Server], None]) -> int:
    """Run a Sentinel with this configuration. Return the exit code. ``on_server`` gets the server."""
    settings, log = config.settings, config.log
    loop = MACHINE.loop  # This imports a module, and an upgrade may remove the program's files after the start.
    engine = SentinelEngine(SentinelState(), MACHINE.process.new_random(), clock.monotonic_ms())
    try:
        configuration.load(engine, config)
    except ConfigError as failure:
        print(failure, file=sys.stderr)
        return 1
    if not _can_save(config):
        return 1
    settings.save = []  # A Sentinel has no data to save. The ``save`` lines stay in the file.
    supervisor = Supervisor(log)
    supervisor.begin(settings)
    postpone_signals()
    log_start(log, program=options.program, has_arguments=options.has_arguments)
    if MACHINE.process.owns_interpreter:
        raise_descriptor_limit(settings, log)
    log.main_pid = MACHINE.process.pid()
    listeners = None
    try:
        server = _make_server(config, engine)
        server.supervisor = supervisor
        on_server(server)
        listeners = listen_at_start(settings, log)
        if listeners is None or not start_listening(server, listeners):
            return 1
        server.acl_adapter.load_at_start()
        if supervisor.in_background or settings.pidfile:
            write_pid_file(settings, log)
        if MACHINE.process.owns_interpreter:
            imports.keep_sources()
        log_mode(log, sentinel_mode=True)
        if MACHINE.process.owns_interpreter:
            warn_of_backlog(settings, log)
            SettingsListeners(server).show_title()
            gc.enable()  # The program's start has disabled it.
        return loop.run(lambda: _serve(server))
    except ConfigError as failure:
        log.warning(str(failure))
        return 1
    finally:
        clean_up_after_failure(listeners or (), settings)


def _can_save(config: Config) -> bool:
    """Return whether the state can be saved in the configuration file. Log the reason if it cannot."""
    if config.path is None:
        config.log.warning("Sentinel needs config file on disk to save state. Exiting...")
        return False
    try:
        MACHINE.files.close(MACHINE.files.open(config.path, os.O_WRONLY | os.O_CLOEXEC))
    except OSError as failure:
        config.log.warning(f"Sentinel config file {config.path} is not writable: {failure.strerror}. Exiting...")
        return False
    return True


def _make_server(config: Config, engine: SentinelEngine) -> Server:
    """Create a server that handles clients like a node, but has the commands of a Sentinel."""

    adapter = SentinelAdapter(engine)
    commands = build_command_table(
        SentinelCommands(adapter).handlers(),
        config.settings.compatible_with,
        is_strict=config.settings.strict_compatibility,
    )
    for old, new in config.settings.rename_command:
        commands.rename(old, new)
    server = Server(config, config.log, commands, sentinel_records)
    server.sentinel = adapter
    adapter.server = server
    config.rewriters.append(lambda conf: configuration.write(engine.state, conf))
    handle_signals(server)
    return server


async def _serve(server: Server) -> int:
    """Monitor instances and serve clients until SHUTDOWN or a signal."""

    trio.socket.set_custom_hostname_resolver(Resolver())
    server.cron = cron = Cron(server)
    async with trio.open_nursery() as nursery:
        server.nursery = nursery
        nursery.start_soon(server.timers.run)
        nursery.start_soon(server.reactor.run)
        nursery.start_soon(cron.run)
        server.sentinel.start(nursery)
        server.supervisor.ready(as_replica=False)
        await server.exit_requested.wait()
        server.reactor.output.flush()
        nursery.cancel_scope.cancel()
    server.config.file_lock.release()  # A script may start the next process as soon as the port is closed.
    server.reactor.close()
    remove_unix_socket(server.settings, server.log)
    server.log.warning("Sentinel is now ready to exit, bye bye...")
    return 0
