"""The node's process, from its open ports (launch.py) to its end.

Startup order (main() in server.c): configuration, daemonize, log, listening sockets, pid file, data, cluster bus,
"Ready to accept connections". After an earlier failure, the process prints or logs Redis's text, and exits with 1.
"""

from __future__ import annotations

import functools
import socket
from collections.abc import Callable, Sequence
from typing import Final

import trio

from cluster.base import clock
from cluster.base.errors import ConfigError
from cluster.base.files.atomic_files import remove_quietly
from cluster.base.late_imports import LATE_IMPORTS
from cluster.base.machine import MACHINE
from cluster.base.settings import Settings
from cluster.base.system import use_single_arena
from cluster.node.clients.listening import remove_unix_socket
from cluster.node.config.live import Config
from cluster.node.config_changes import SettingsListeners
from cluster.node.cron import Cron
from cluster.node.data_set import start as data_start
from cluster.node.faults import set_time
from cluster.node.monitoring.log import Log, log_mode
from cluster.node.process import imports
from cluster.node.process.background import DEFAULT_PID_FILE, write_pid_file
from cluster.node.process.cpu_affinity import confine
from cluster.node.process.signals import handle_signals
from cluster.node.process.supervision import Supervisor
from cluster.node.process.system_checks import (
    log_environment,
    warn_of_backlog,
    warn_of_small_maxmemory,
)
from cluster.node.server import Server
from cluster.node.startup.ports import start_listening
from cluster.node.threads import REACTOR, Resolver, start_thread
from cluster.store.persistence.crc64 import EXTENSION_MISSING

CRASH_EXIT_S: Final = 5
"""The time in which the other tasks must end after one has crashed."""


def run_node(
    config: Config, supervisor: Supervisor, sockets: Sequence[socket.socket], on_server: Callable[[Server], None]
) -> int:
    """Build the server, and let it serve on the listening ``sockets``. Return the exit code."""
    settings, log = config.settings, config.log
    if MACHINE.process.owns_interpreter:
        set_time.set_at_start(settings, log)
        use_single_arena()
        MACHINE.process.hold_reserve()
    server = Server(config, log)
    server.supervisor = supervisor
    on_server(server)
    for old, new in settings.rename_command:
        server.commands.rename(old, new)
    follows = settings.replicaof is not None and not settings.cluster_enabled
    log.role = lambda: "S" if server.replication.state.is_replica or (follows and not server.cron) else "M"
    if not start_listening(server, sockets):
        return 1
    server.acl_adapter.load_at_start()
    listeners = SettingsListeners(server)
    listeners.register()
    if MACHINE.process.owns_interpreter:
        listeners.show_title()
        server.oom_score.apply()
        server.collector.start()
    handle_signals(server)
    return MACHINE.loop.run(lambda: _serve(server))


async def _serve(server: Server) -> int:
    """Load the data, serve clients until the node must exit, and return the exit code."""
    if EXTENSION_MISSING:
        server.log.warning(
            "crcmod was installed without its C extension: CRC64 is much slower than it could be. "
            "Install a C compiler and reinstall crcmod, or install anycrc."
        )
    for path, *_arguments in server.settings.loadmodule:
        server.log.warning(
            f"The module {path.decode('utf-8', 'backslashreplace')} is not loaded: Hashslot has no modules. "
            "JSON and search are built in. The commands of other modules are unknown, and their types are refused."
        )
    if names := server.config.module_settings:
        server.log.warning(f"These directives of modules have no effect: {' '.join(names)}")
    REACTOR.set(server.reactor)
    trio.socket.set_custom_hostname_resolver(Resolver())
    cron = Cron(server)
    server.cron = cron
    async with trio.open_nursery() as nursery:
        server.nursery = nursery
        if server.settings.cluster_enabled:
            from cluster.node import cluster_mode  # noqa: PLC0415 - See launch.py.

            try:
                await cluster_mode.start_cluster(server, nursery)
            except ConfigError as failure:  # Logged here: the nursery would wrap it in a group.
                server.log.warning(str(failure))
                return 1
        if MACHINE.process.owns_interpreter:
            imports.keep_sources()
        _announce(server)
        server.replication.follow_configured_master()
        server.memory.note_start()
        server.room_for_saves.check()
        nursery.start_soon(server.timers.run)

        @functools.cache  # The first call counts.
        def serve() -> None:
            nursery.start_soon(server.reactor.run)

        if (loaded := await _load(server, serve)) is None:
            nursery.cancel_scope.cancel()  # Otherwise the bus would wait for the data forever.
            if server.supervisor.in_background or server.settings.pidfile:
                remove_quietly(server.settings.pidfile or DEFAULT_PID_FILE)
            return 1
        if not server.exit_requested.is_set():
            if MACHINE.process.owns_interpreter:
                LATE_IMPORTS.enable(start_thread, server.report_exception)
            data_start.complete(server, loaded, None if server.cluster is None else cluster_mode.join_cluster)
            serve()
            nursery.start_soon(cron.run)
            _log_ready(server.settings, server.log)
            server.supervisor.ready(as_replica=server.settings.replicaof is not None)
            confine(server.settings.server_cpulist)
        await _wait_for_exit(server)
        server.reactor.output.flush()
        nursery.cancel_scope.cancel()
    server.aof.seal()
    server.data.own_files.process_ends()
    if server.settings.cluster_enabled:
        cluster_mode.leave_cluster(server)
    server.reactor.output.flush()
    server.replication.feed.before_sleep(clock.monotonic_ms())  # Replicas get the last writes.
    server.replication.perform(server.replication.engine.take())
    server.replication.feed.replicas.clear()  # No replica is lost, so none is logged as lost.
    server.config.file_lock.release()  # A script may start the next process as soon as the port is closed.
    server.reactor.close()
    remove_unix_socket(server.settings, server.log)
    server.log.warning("Redis is now ready to exit, bye bye...")
    return 0


async def _wait_for_exit(server: Server) -> None:
    """Wait for a shutdown, or until a task has crashed.

    trio reports a crash only when all other tasks have ended. That may never happen, for example if one waits for the
    thread of an fsync, which has died for lack of memory.
    """
    try:
        await server.exit_requested.wait()
    except trio.Cancelled:
        if MACHINE.process.owns_interpreter:
            server.exceptions.exit_if_out_of_memory()
            MACHINE.process.kill_after(CRASH_EXIT_S)
            server.log.warning(f"A task has crashed. Exiting without saving within {CRASH_EXIT_S} seconds.")
        raise


def _announce(server: Server) -> None:
    """Write the pid file and the logo. All ports are open by now: a second start by mistake has failed before."""
    settings, log = server.settings, server.log
    if server.supervisor.in_background or settings.pidfile:
        write_pid_file(settings, log)
    # Scripts connect as soon as they see the logo.
    log_mode(log, sentinel_mode=False)
    if MACHINE.process.owns_interpreter:
        warn_of_backlog(settings, log)
        log_environment(log, without_huge_pages=settings.disable_thp)


def _log_ready(settings: Settings, log: Log) -> None:
    if settings.port or settings.tls_port:
        log.notice("Ready to accept connections")
    if settings.unixsocket:
        log.notice(f"The server is now ready to accept connections at {settings.unixsocket}")
    warn_of_small_maxmemory(settings, log)


async def _load(server: Server, serve: Callable[[], None]) -> data_start.Loaded | None:
    """Load the data, and obey signals meanwhile; return None if the node must not start.

    During a long load, clients are served, although most commands get LOADING. No checkpoint follows the load, not even
    the end of a nursery, so that no command runs before the caller has completed the start.
    """
    during_load = trio.CancelScope()

    async def check_signals() -> None:
        with during_load:
            while True:
                await trio.sleep(0.1)
                serve()
                server.stopping.check()

    server.nursery.start_soon(check_signals)
    loaded = await data_start.load(server, serve)
    if loaded is None:
        server.loader.begin_loading(0)  # Until the exit, LOADING hides an incomplete data set.
    during_load.cancel()
    return loaded
