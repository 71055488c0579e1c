"""Scripts and functions of one server: their cache, running them, and ending them.

:class:`Scripting` keeps the cache of scripts and the function libraries, and runs one script at a time.
script_checks.py decides whether a script may run, script_calls.py runs its commands.

One script runs at a time. Its effects are one unit, like those of a transaction. The time that commands see does not
change while it runs. The interpreter and the session are created for the first script.

Lua calls back every so many instructions (:meth:`Scripting.interrupt`). Once a script has run for busy-reply-threshold,
each such call serves the other clients and the cluster bus for a moment. So the node stays reachable, and its peers do
not mark it as failing. Clients get BUSY, except for the commands that may end the script. busy_request.py has the rules
for a role change during that time.

Source: script.c, eval.c; networking.c (processEventsWhileBlocked).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.late_imports import POLL_S
from cluster.base.resp.encode import ONE, bulk, encoders_of, error, integer
from cluster.node.execution.busy_request import BusyRequest
from cluster.node.execution.import_waits import awaits_import
from cluster.node.execution.script_calls import ScriptCalls, ScriptRun
from cluster.node.execution.script_checks import check_declared, flags_of_script, is_stale
from cluster.node.execution.script_debugging import ScriptDebugging
from cluster.slots.hashing import key_slot
from cluster.store.keyspace.block_dict import BlockDict
from cluster.store.keyspace.linked_dict import LinkedDict
from cluster.store.keyspace.reclaim import RECLAIMER
from cluster.store.keyspace.strings import INT64_MIN
from cluster.store.scripting.api import SHA_DIGITS, sha1_hex
from cluster.store.scripting.engine import (
    MISSING,
    CompileError,
    Failed,
    FailedWithoutTable,
    LuaEngine,
    LuaFunction,
    LuaMissing,
    Outcome,
    Reply,
)
from cluster.store.scripting.flags import HeaderError, ScriptFlag, read_script_header
from cluster.store.scripting.functions import Function, FunctionStore
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server

BUSY_SCRIPT: Final = b"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
BUSY_FUNCTION: Final = b"BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
_ENTRY_BYTES: Final = 160
_WORKING_SET_SCRIPTS: Final = 500
"""The number of recently used EVAL scripts that may stay cached under memory pressure. Redis 7.4 keeps as many."""
_LOG_LEVELS: Final = ("debug", "verbose", "notice", "warning")
SHUTDOWN_SCRIPT_MS: Final = 500
"""The time limit of a script that starts during a shutdown."""


class CachedScript:
    """A compiled script."""

    def __init__(self, sha: bytes, body: bytes, flags: int, function: LuaFunction) -> None:
        self.sha = sha
        self.body = body
        self.flags = flags
        self.function = function


@final
class Scripting:
    """The cache and the runner of one server's scripts and functions."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._engine: LuaEngine | None = None
        self._session: Session | None = None
        self.debugging = ScriptDebugging(server, self)
        self.cached_bytes = 0
        """The memory that the sources of the cached scripts use."""
        self.cache: BlockDict[bytes, CachedScript] = BlockDict({})
        self._scripts: BlockDict[bytes, CachedScript] = BlockDict({})
        """The cached scripts by their source: this lookup is faster than computing the SHA1."""
        self._evictable: LinkedDict[bytes] = LinkedDict()
        """The SHA1s of the scripts that may leave the cache, the least recently used first."""
        self._evictable_bytes = 0
        self._cycles_left = 0
        """The cycles of Lua's garbage collector that a lazy flush still needs."""
        self._encoders = encoders_of(server.settings.compat_mode)
        self._calls = ScriptCalls(server)
        self.call = self._calls.call
        self.functions = FunctionStore(lambda register: LuaEngine(self, register, settings=server.settings))
        self.current: ScriptRun | None = None
        self.is_running = False
        """True while ``current`` is set."""
        self.is_busy = False
        """True once the script has run for busy-reply-threshold: other clients are served while it runs."""

    def allow_all_commands(self, allowed: bool) -> None:
        """Allow or forbid scripts the commands flagged NOSCRIPT (DEBUG SET-DISABLE-DENY-SCRIPTS)."""
        self._calls.allows_all_commands = allowed

    # The cache ----------------------------------------------------------------------------------------------------

    @property
    def engine(self) -> LuaEngine:
        """The interpreter of EVAL, created at its first use."""
        if self._engine is None:
            self._engine = LuaEngine(self, settings=self._server.settings)
        return self._engine

    def flush(self, *, lazily: bool) -> None:
        """Empty the cache, and free the memory of its scripts. Scripts leave nothing else behind.

        A large cache is freed in steps if ``lazily`` is set, unless the next scripts may need its memory.
        """
        in_steps = lazily and len(self.cache.blocks) > 1 and not self.engine.is_low_on_memory(0)
        if not in_steps:
            for block in (*self.cache.blocks, *self._scripts.blocks):
                block.clear()
        self.cache, self._scripts, self._evictable = BlockDict({}), BlockDict({}), LinkedDict()
        self.cached_bytes = self._evictable_bytes = 0
        if in_steps:
            if not self._cycles_left:
                self._server.timers.call_at(clock.monotonic_ms() + 1, self._collect_flushed)
            self._cycles_left = 2  # A cycle that is under way may have marked the scripts already.
        elif self._engine is not None:
            self._engine.free_unused()

    def _collect_flushed(self) -> None:
        """Let Lua free some flushed scripts, once lazy freeing has dropped the references to them."""
        if self.current is None and not RECLAIMER and self.engine.collect_some():
            self._cycles_left -= 1
        if self._cycles_left:
            self._server.timers.call_at(clock.monotonic_ms() + 1, self._collect_flushed)

    def load(self, body: bytes, *, for_eval: bool = False) -> CachedScript:
        """Return the cached script with this source; compile and cache it if it is new. Raises CommandError."""
        script = self._scripts.get(body)
        if script is not None:
            if not for_eval and self._evictable.remove(script.sha):
                self._evictable_bytes -= len(body) + _ENTRY_BYTES
            return script
        try:
            flags, header_size = read_script_header(body, self._server.settings.compat_mode)
            self._make_room_in_lua(len(body))
            function = self.engine.compile(body[header_size:], "@user_script")
        except HeaderError as problem:
            raise CommandError(b"ERR " + problem.message) from None
        except LuaMissing:
            raise CommandError(MISSING) from None
        except CompileError as failure:
            raise CommandError(b"ERR Error compiling script (new function): " + failure.message) from None
        sha = sha1_hex(body)
        script = self.cache[sha] = self._scripts[body] = CachedScript(sha, body, flags, function)
        self.cached_bytes += len(body) + _ENTRY_BYTES
        if for_eval:
            self._evictable.append(sha, sha)
            self._evictable_bytes += len(body) + _ENTRY_BYTES
            if 0 < self._server.settings.compat_mode.eval_scripts_max < len(self._evictable):
                self.evict_script()
        return script

    def _make_room_in_lua(self, source_bytes: int) -> None:
        """If Lua is low on memory, evict twice the size of a new script, so that the cache shrinks."""
        if self.engine.is_low_on_memory(source_bytes):
            goal_bytes = self._evictable_bytes - 2 * (source_bytes + _ENTRY_BYTES)
            while self._evictable_bytes > goal_bytes and self.has_surplus_scripts(self.engine.working_set_bytes()):
                self.evict_script()

    def has_surplus_scripts(self, allowed_bytes: int) -> bool:
        """Return whether EVAL has cached more than a working set. The last used script always belongs to that set."""
        count = len(self._evictable)
        return count > _WORKING_SET_SCRIPTS or (count > 1 and self._evictable_bytes > allowed_bytes)

    def evict_script(self) -> int:
        """Evict the least recently used EVAL script, and return the bytes freed."""
        script = self.cache[self._evictable.first()]
        self._evictable.remove(script.sha)
        del self.cache[script.sha]
        del self._scripts[script.body]
        size = len(script.body) + _ENTRY_BYTES
        self.cached_bytes -= size
        self._evictable_bytes -= size
        self._server.statistics.evicted_scripts += 1
        return size

    def find(self, sha: bytes) -> CachedScript | None:
        """Return the cached script with this SHA1, in upper or lower case."""
        script = self.cache.get(sha)
        return self.cache.get(sha.lower()) if script is None and len(sha) == SHA_DIGITS else script

    def find_function(self, name: bytes) -> Function | None:
        """Return the function with this name, in any case."""
        functions = self.functions.current.functions
        return functions.get(name) or functions.get(name.lower())

    def sweep(self) -> None:
        """Collect the garbage of both interpreters if that is quick, before their memory is reported."""
        if self.current is None and not self.functions.is_loading:
            self.functions.sweep()
            if self._engine is not None:
                self._engine.sweep()

    def eval_bytes(self) -> int:
        """Return how much memory the interpreter of EVAL uses; before it exists, how much it will use at least."""
        return LuaEngine.IDLE_BYTES if self._engine is None else self._engine.used_bytes()

    def library_bytes(self) -> int:
        """Return how much memory the sources of the function libraries use."""
        libraries = self.functions.current.libraries.values()
        return 192 + sum(len(library.code) + 200 + 200 * len(library.functions) for library in libraries)

    # Questions of the checks ---------------------------------------------------------------------------------------

    def script_flags(self, cmd: Command, argv: list[bytes]) -> int:
        """Return the flags to check before a script runs: its command's, adjusted by the script's shebang line."""
        return flags_of_script(cmd.flags, self._declared_flags(cmd.name, argv[1]))

    def _declared_flags(self, command: bytes, script: bytes) -> int:
        """Return the flags that a script declares. ``script`` is its source, its SHA1 or a function's name."""
        if command.startswith(b"fcall"):
            function = self.find_function(script)
            return ScriptFlag.COMPATIBLE if function is None else function.flags
        is_sha = command.startswith(b"evalsha")
        cached = self.find(script) if is_sha else self._scripts.get(script)
        if cached is not None:
            return cached.flags
        if is_sha:
            return ScriptFlag.COMPATIBLE
        try:
            return read_script_header(script, self._server.settings.compat_mode)[0]
        except HeaderError:
            return ScriptFlag.COMPATIBLE

    def busy_text(self) -> bytes:
        """Return the error that clients get while a script is busy."""
        return BUSY_SCRIPT if self.current is None or self.current.is_eval else BUSY_FUNCTION

    # Running ------------------------------------------------------------------------------------------------------

    def run_script(
        self, client: Session, argv: list[bytes], key_count: int, script: CachedScript, *, is_read_only: bool
    ) -> bytes:
        """Run a script for EVAL, EVALSHA or their read-only variants; return the encoded reply."""
        if self._evictable_bytes:
            self._evictable.move_to_end(script.sha)
        run = ScriptRun(client, script.sha, argv, is_eval=True, is_read_only=is_read_only)
        self._prepare(run, key_count, script.flags)
        return self._run(run, self.engine, script.function, key_count)

    def run_function(
        self, client: Session, argv: list[bytes], key_count: int, function: Function, *, is_read_only: bool
    ) -> bytes:
        """Run a function for FCALL or FCALL_RO; return the encoded reply."""
        run = ScriptRun(client, function.name, argv, is_eval=False, is_read_only=is_read_only)
        self._prepare(run, key_count, function.flags)
        return self._run(run, self.functions.engine, function.callback, key_count)

    def _prepare(self, run: ScriptRun, key_count: int, flags: int) -> None:
        """Apply the declared flags to a run. Raises CommandError if the script may not run (scriptPrepareForRun)."""
        if self.current is not None:
            raise CommandError(b"ERR scripts cannot be run by scripts")
        if flags == ScriptFlag.COMPATIBLE:
            if is_stale(self._server):
                raise CommandError(errors.MASTERDOWN)
            return
        check_declared(self._server, run.caller, flags, is_read_only=run.is_read_only)
        run.is_read_only = run.is_read_only or flags & ScriptFlag.NO_WRITES != 0
        run.allows_oom = flags & ScriptFlag.ALLOW_OOM != 0
        run.allows_cross_slot = flags & ScriptFlag.ALLOW_CROSS_SLOT != 0 or run.caller.is_plain
        if key_count:
            run.slot = key_slot(run.argv[3])

    def _run(self, run: ScriptRun, engine: LuaEngine, function: LuaFunction, key_count: int) -> bytes:
        server = self._server
        client = run.caller
        session = self._session
        if session is None:
            session = self._session = self._calls.new_session()
        session.db = client.db
        session.encoder = self._encoders[2]
        session.user = client.user
        session.is_master_link = client.is_master_link
        self.current = run
        self.is_running = True
        self._calls.begin(run, session)
        try:
            outcome = engine.run(function, key_count, run.argv[3:])
            reply = self._encode(run, outcome, session)
        finally:
            self._calls.end()
            self.current = None
            self.is_running = False
            if self.is_busy:
                self.is_busy = False
                server.conditions.refresh()
        if server.conditions.counts_slot_usage and not run.allows_cross_slot:
            server.slot_usage.slot_of_script = run.slot
        client.propagated_commands = []
        return reply

    def _encode(self, run: ScriptRun, outcome: Outcome, session: Session) -> bytes:
        if isinstance(outcome, bytes):
            return bulk(outcome)
        if isinstance(outcome, Reply):
            return outcome.encoded
        proto = run.caller.encoder
        if outcome is None:
            return proto.null
        if isinstance(outcome, bool):
            if session.encoder.version == 2:
                return ONE if outcome else proto.null
            return proto.boolean(outcome)
        if isinstance(outcome, int):
            return integer(outcome)
        if isinstance(outcome, float):
            return integer(_to_int64(outcome))
        match outcome:
            case FailedWithoutTable(message):
                return self._refusal(
                    self._server.settings.compat_mode.odd_script_failure % {b"name": run.name, b"text": message[:100]}
                )
            case Failed(message, source, line, is_counted):
                text = errors.quoted(message) if message is not None else b"ERR unknown error"
                if source is not None and line is not None:
                    text += self._server.settings.compat_mode.script_error_place % {
                        b"name": run.name,
                        b"source": source,
                        b"line": line,
                    }
                if is_counted:
                    self.note_error()
                    return error(text)
                return self._refusal(text)

    def _refusal(self, message: bytes) -> bytes:
        if b"not enough memory" in message:  # Lua's text for its own limit, and for a refusal by the system.
            self._server.exceptions.exit_if_out_of_memory()
        self.count_error(message)
        return error(message)

    # The redis.* functions ----------------------------------------------------------------------------------------

    def protocols(self) -> tuple[int, int]:
        run, session = self.current, self._session
        return (2 if run is None else run.caller.encoder.version), (2 if session is None else session.encoder.version)

    def set_protocol(self, version: int) -> None:
        if self._session is not None:
            self._session.encoder = self._encoders[version]

    def set_replication(self, targets: int) -> None:
        if self.current is not None:
            self.current.targets = targets

    def may_run(self, argv: list[bytes]) -> bool | None:
        cmd = self._server.commands.resolve(argv)
        if cmd is None or self.current is None or self._session is None:
            return None
        return self._server.acl.check(self.current.caller.user, cmd, argv, self._session.db.index) is None

    def log(self, level: int, text: bytes) -> None:
        getattr(self._server.log, _LOG_LEVELS[level])(text.decode("utf-8", "backslashreplace"))

    def count_error(self, message: bytes) -> None:
        """Count an error that is a part of the script's reply, and was not counted when it arose."""
        self._server.statistics.count_error(message if b" " in message[:31] else b"ERR", is_of_script=True)
        self.note_error()

    def note_error(self) -> None:
        run = self.current
        cmd = None if run is None else self._server.commands.find(run.argv[0])
        if cmd is not None:
            cmd.failed_calls += 1

    def report_exception(self) -> None:
        server = self._server
        obeys_master = server.conditions.obeys_master and server.replication.state.is_replica
        loads_for_master = obeys_master and self.functions.is_loading
        if loads_for_master or (self.current is not None and self.current.caller.is_master_link):
            server.fail_stop()  # The script, or the library's body, has run to its end on the master.
        server.report_exception()

    # Interruptions ------------------------------------------------------------------------------------------------

    def interrupt(self) -> int | None:
        """Serve other clients if the script has run for long. Lua calls this every so many instructions.

        Returns 1 to end the script, 2 to end a library that loads for too long, None to continue.
        """
        now_ms = clock.monotonic_ms()
        if self.functions.is_loading:
            until_ms = self.functions.loading_until_ms
            return 2 if until_ms is not None and now_ms > until_ms else None
        run = self.current
        if run is None:
            return None
        if not run.is_killed and self._delays_shutdown(run, now_ms):
            self._server.log.warning("Killing a script that has started during the shutdown, and delays it.")
            run.kill()
        if not self.is_busy and not run.is_killed:
            threshold_ms = self._server.settings.busy_reply_threshold
            elapsed_ms = now_ms - run.began_ms
            if threshold_ms <= 0 or elapsed_ms < threshold_ms:
                return None
            self._server.log.warning(
                f"Slow script detected: still in execution after {elapsed_ms} milliseconds. You can try killing the "
                f"script using the {'SCRIPT KILL' if run.is_eval else 'FUNCTION KILL'} command. Script name is: "
                f"{run.name.decode('latin-1')}."
            )
            self._become_busy(run)
        return 1 if run.is_killed or self._pump(run, serves_clients=True) else None

    def _become_busy(self, run: ScriptRun) -> None:
        self.is_busy = True
        if self._server.dispatcher.busy_request is None:
            self._server.dispatcher.busy_request = BusyRequest(self._server, run)
        self._server.conditions.refresh()

    def wait_for_import(self, run: ScriptRun, cmd: Command, argv: list[bytes]) -> None:
        """Serve the bus as a busy script does, until the code of a command is imported. Other clients wait."""
        if run.caller.is_master_link or not awaits_import(cmd, argv):
            return
        was_busy = self.is_busy
        self._become_busy(run)
        try:
            while awaits_import(cmd, argv):
                clock.stand_still(POLL_S)
                self._pump(run, serves_clients=False)
        finally:
            self.is_busy = was_busy
            self._server.conditions.refresh()

    def _delays_shutdown(self, run: ScriptRun, now_ms: int) -> bool:
        """Return whether a script has started after the request to shut down, runs for too long, and can be killed.

        A node serves while it waits for other nodes, where Redis would have exited. An endless script in that time
        would keep it from its final save until the supervisor kills it. Nobody has asked for the script's end, so it
        must leave no trace: in ``MULTI``, ``DECR a``, ``EVAL``, ``EXEC``, it would leave half of a transaction.
        """
        stopping, caller = self._server.stopping, run.caller
        if stopping.requested_ms is None or run.has_effects or caller.executing is not None or caller.is_master_link:
            return False
        is_overdue = stopping.requested_ms <= run.began_ms <= now_ms - SHUTDOWN_SCRIPT_MS
        return is_overdue and now_ms >= stopping.serves_until_ms

    def _pump(self, run: ScriptRun, *, serves_clients: bool) -> bool:
        """Serve the other clients and the cluster bus for a moment; return whether the script must end.

        The script is in the middle of its unit: its effects and its time are set aside meanwhile.
        """
        server = self._server
        keyspace = server.keyspace
        now_ms, effects = keyspace.now_ms, keyspace.effects
        keyspace.effects = []
        try:
            if serves_clients:
                server.reactor.pump(run.caller)
            if server.bus is not None:
                server.bus.pump()
            if server.plain is not None:
                server.plain.tick_while_busy()
        finally:
            keyspace.effects = effects
            keyspace.now_ms = now_ms
            if run.caller.tracking is not None:  # The dispatcher ends only the commands of tracking clients.
                server.tracking.begin_command(run.caller)
        if server.exit_requested.is_set():
            run.kill()
        elif run.is_killed and serves_clients:
            server.log.warning("Lua script killed by user with SCRIPT KILL.")
        return run.is_killed

    def kill(self, *, is_eval: bool) -> None:
        """End the running script (SCRIPT KILL, FUNCTION KILL). Raises CommandError if it may not be ended."""
        run = self.current
        if run is None:
            raise CommandError(b"NOTBUSY No scripts in execution right now.")
        if run.caller.is_master_link:
            raise CommandError(
                b"UNKILLABLE The busy script was sent by a master instance in the context of replication and cannot be "
                b"killed."
            )
        if run.has_written:
            raise CommandError(
                b"UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait "
                b"the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command."
            )
        if run.is_eval is not is_eval:
            raise CommandError(self.busy_text())
        run.kill()


def _to_int64(number: float) -> int:
    """Convert a double as C does: drop the fraction; a number out of range becomes the least integer."""
    return int(number) if -(2.0**63) <= number < 2.0**63 else INT64_MIN
