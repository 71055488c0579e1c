"""One Lua interpreter with the sandbox for scripts: it compiles and runs them.

:class:`LuaEngine` owns a lupa.lua51 runtime, which is created on first use. Scripts reach the server through a
:class:`ScriptAdapter`. The sandbox is written in Lua (directory ``sandbox``). In the compiled build, script_runs.c
starts the scripts, and script_calls.c runs most calls of commands.

All scripts share one interpreter, so one script could change what the next one sees. The tables that scripts see
(``redis``, ``cjson`` and others) are therefore read-only.

A busy script stays interruptible: Lua's count hook calls back every 100,000 instructions (sandbox/hooks.lua), and the
server then decides whether the script may continue.

Scripts never get a Python object as a value, except for functions, which look like C functions to them. A function
called from Lua raises only ``_FAILURE``, and never calls into Lua. Lua must always have memory left while a function
called from Lua runs, and while arguments are passed to Lua. If an allocation failed there, Lua would jump over Python's
frames. Hence the reserve, see :meth:`has_room_for`.

Source: script_lua.c, function_lua.c.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import attrs

from cluster.base.compat.wording import reworded
from cluster.base.errors import MessageError
from cluster.base.native.script_calls import load_functions
from cluster.base.resp.doubles import short_double
from cluster.base.settings import Settings
from cluster.store.scripting.adapter import ScriptAdapter
from cluster.store.scripting.api import ScriptApi
from cluster.store.scripting.conversion import NOT_RUNNING, ScriptFailure, command_of, failure_of, value_of_reply
from cluster.store.scripting.environment import environment_of
from cluster.store.scripting.libraries import install
from cluster.store.scripting.varargs import TooComplex, safe_bytecode

try:
    from lupa import lua51
except ImportError:  # The server runs without scripts then.
    lua51 = None

if TYPE_CHECKING:
    from cluster.store.scripting.debugger import DebugSession

_DIRECTORY: Final = Path(__file__).parent
_SANDBOX: Final = {path.stem.encode(): path.read_bytes() for path in (_DIRECTORY / "sandbox").glob("*.lua")}
_DEBUGGER: Final = (_DIRECTORY / "debugger.lua").read_bytes()
MEMORY_MAX_BYTES: Final = 1 << 30
"""Memory limit for scripts. Redis has no limit and crashes when the machine has no memory left."""
_RESERVE_BYTES: Final = 1 << 20
_COMPILE_FACTOR: Final = 32
"""The memory that must be free for each byte of source to compile."""
_STEP_KB: Final = 4
"""A step of the garbage collector for each library. Without it, many libraries leave as much garbage as they need."""
_LITTLE_BYTES: Final = 32 * 1024
_FREEING_STEP_KB: Final = 32
_QUICK_SWEEP_BYTES: Final = 2 << 20
_REFERENCES: Final = (7900, 1000)
"""Number of values that a function called from Lua can receive. lupa's table for them is grown in advance."""
_ARGUMENTS_ON_STACK_MAX: Final = 200


class _Failure(Exception):
    """The only exception that a function called from Lua raises; its text is in ``LuaEngine._pending``.

    lupa keeps the last exception with its frames. The function that raises it therefore deletes its arguments first. An
    exception must never be a local variable of a function that it has passed through: the two would refer to each
    other.
    """


_FAILURE: Final = _Failure()


@attrs.define(eq=False)
class LuaFunction:
    """A compiled script, or a function of a library."""

    value: Any
    number: int = 0
    """The number by which C finds it, from its first run on."""


@attrs.define
class Reply:
    """Result of a script that returned a table, as an encoded reply."""

    encoded: bytes


@attrs.frozen
class Failed:
    """Result of a script that failed."""

    message: bytes | None
    """The error with its code word; None if the error has no text."""
    source: bytes | None = None
    line: bytes | None = None
    is_counted: bool = False


@attrs.frozen
class FailedWithoutTable:
    """Result of a script that failed with an error that is not a table."""

    message: bytes


Outcome = bytes | int | float | None | Reply | Failed | FailedWithoutTable
"""The result of a script. A simple value is returned unwrapped."""


class LuaMissing(Exception):
    """Raised when the package lupa, which contains the interpreter, is not installed."""


MISSING: Final = b"ERR scripts need Lua: install the Python package lupa (pip install lupa)"


def has_lua() -> bool:
    """Return whether lupa could be imported."""
    return lua51 is not None


class CompileError(MessageError):
    """A script that does not compile; the text is the compiler's."""


def _filter_attribute(_object: Any, _name: Any, _is_setting: bool) -> NoReturn:
    raise AttributeError("scripts see nothing of Python")


def lua_type(value: Any) -> str | None:
    """Return the name of a Lua value's type, or None for a value of Python."""
    kind: str | None = lua51.lua_type(value)
    return kind


class LuaEngine:
    """One interpreter, either for EVAL or for functions."""

    IDLE_BYTES: Final = 32 * 1024
    """Approximate memory use of Redis's interpreter before its first script."""

    def __init__(self, host: ScriptAdapter, register: Callable[..., None] | None = None, *, settings: Settings) -> None:
        """``register`` is redis.register_function. An interpreter without it is for EVAL."""
        if lua51 is None:
            raise LuaMissing
        self._host = host
        self._settings = settings
        self._has_short_doubles = self._settings.compat_mode.has_short_doubles
        self._lua_error: type[Exception] = lua51.LuaError
        self._syntax_error: type[Exception] = lua51.LuaSyntaxError
        self._memory_error: type[Exception] = lua51.LuaMemoryError
        self._runtime = runtime = lua51.LuaRuntime(
            encoding=None,
            attribute_filter=_filter_attribute,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            max_memory=0,
        )
        self._dump: Callable[[Any], bytes] = runtime.eval(b"string.dump")
        self._collect_garbage: Callable[[bytes, int], bool] = runtime.eval(b"collectgarbage")
        self._pending: dict[bytes, Any] = {}
        """The fields of the last failure, until Lua asks for them."""
        self.is_exhausted = False
        """True after a script has used up its memory; the script is then ended."""
        self._is_restoring = False
        self.debugger: DebugSession | None = None
        """The debug session while a script is debugged, else None."""
        self._has_debugger = False
        self._table = runtime.table_from
        self._chunk_name = runtime.table(b"")
        """Holds the name of the chunk that is being compiled, which Lua's parser does not anchor (CVE-2025-49844)."""
        self._used: Callable[[], int] = runtime.get_memory_used
        self._install(register, lua51.__file__)
        self._reserve_references()
        runtime.gccollect()
        self._base_bytes = self._used()
        self._live_bytes = 0
        """An estimate of the memory beyond ``_base_bytes`` that is not garbage."""
        self._limit_bytes = self._base_bytes + MEMORY_MAX_BYTES
        # Creating a string may grow Lua's string table by up to a quarter.
        self._full_bytes = self._limit_bytes * 4 // 5 - _RESERVE_BYTES
        runtime.set_max_memory(self._limit_bytes)

    def _install(self, register: Callable[..., None] | None, lua_library: str) -> None:
        runtime = self._runtime
        in_c = load_functions(lua_library, runtime.eval(b"package.loadlib"))
        install(runtime, in_c.get(b"to_json"), in_c.get(b"from_json"), in_c.get(b"accelerate"))
        api = ScriptApi(self._host, self._table, lambda: self.debugger)
        functions: dict[bytes, Callable[..., Any]] = {
            b"call": self._call,
            b"try_call": self._try_call,
            b"call_many": self._call_many,
            b"try_call_many": self._try_call_many,
            b"fail": self._fail,
            b"unwrap": self._unwrap,
            b"interrupt": self._interrupt,
            b"count_error": self._count_error,
            b"protocols": self._host.protocols,
            b"short_double": self._guarded(lambda number: short_double(float(number))),
            b"safe_bytecode": self._guarded(self._safe_bytecode),
            b"make_room_for": self._guarded(self._make_room_for),
            b"register_function": self._guarded(register or (lambda *_arguments: None)),
            **{name: self._guarded(function) for name, function in api.functions().items()},
        }
        quick = self._quick_calls(in_c) if in_c else {}
        is_for_functions = register is not None
        sandbox = runtime.execute(
            _SANDBOX[b"main"],
            self._table(functions),
            self._table(quick),
            self._table(_SANDBOX),
            self._table(environment_of(self._settings), recursive=True),
            is_for_functions,
            name="=\1redis",
        )
        self._many_tables = sandbox[b"many_tables"]
        self._adopt = sandbox[b"adopt"]
        self._run = sandbox[b"run"]
        self._run_debugged = sandbox[b"run_debugged"]
        self._run_with = sandbox[b"run_with"]
        self._run_in_c = in_c.get(b"run_script")
        self._address = sandbox[b"address"]
        self._give_number = sandbox[b"give_number"]
        self._load_library = sandbox[b"load_library"]
        self._reset_hook = sandbox[b"reset_hook"]
        self._fail_once_more = sandbox[b"fail_once_more"]
        self._forget_arguments = sandbox[b"forget_arguments"]
        self._attach_debugger = sandbox[b"attach_debugger"]
        self._debugger_tools = sandbox[b"tools"]

    def _quick_calls(self, in_c: dict[bytes, Any]) -> dict[bytes, Any]:
        """Return what the sandbox needs for its fast paths in C."""
        self._take_outcome: Callable[[], bytes] = in_c[b"take_outcome"]
        run = self._host.call
        return {
            **{name: in_c[name] for name in (b"quicken", b"prepare_runs", b"accelerate")},
            b"run": run,
            b"run_address": float(id(run)),  # An address may exceed a C long, to which lupa converts an int.
            b"memory_max_kb": ((self._used() + MEMORY_MAX_BYTES) * 4 // 5 - _RESERVE_BYTES) // 1024,
            b"finish_call": self._guarded(self._finish_call),
            b"finish_try_call": self._guarded(self._finish_try_call),
        }

    def _reserve_references(self) -> None:
        held = [self._many_tables(count) for count in _REFERENCES]
        del held

    # Memory -------------------------------------------------------------------------------------------------------

    def used_bytes(self) -> int:
        """Return the memory that the interpreter uses."""
        used: int = max(self._used() - self._base_bytes, 0) + self.IDLE_BYTES
        return used

    def sweep(self) -> None:
        """Collect garbage if there may be much and that is quick, so that :meth:`used_bytes` shows what is in use.

        The sandbox is much larger than that of Redis, so Lua itself would wait for much more garbage. Memory
        must have doubled since the last sweep, or a few cached scripts would cause a full collection in every INFO.
        """
        added_bytes = self._used() - self._base_bytes
        self._live_bytes = min(self._live_bytes, max(added_bytes, 0))
        if 2 * self._live_bytes + _LITTLE_BYTES < added_bytes < _QUICK_SWEEP_BYTES - self._base_bytes:
            self._runtime.gccollect()
            self._live_bytes = max(self._used() - self._base_bytes, 0)

    def expect_garbage(self) -> None:
        """Make the next :meth:`sweep` collect even if memory has not grown, because code was removed."""
        self._live_bytes = 0

    def has_room_for(self, size: int) -> bool:
        """Return whether Lua can allocate strings and tables of this size without running out of memory."""
        has_room: bool = self._used() + size < self._full_bytes
        return has_room

    def is_low_on_memory(self, source_bytes: int) -> bool:
        """Return whether half of the limit is in use, including garbage, or too much to compile such a source."""
        return self.used_bytes() > MEMORY_MAX_BYTES // 2 or not self.has_room_for(_COMPILE_FACTOR * source_bytes)

    def working_set_bytes(self) -> int:
        """Return the size of the recently used scripts that may stay cached while memory is low."""
        return MEMORY_MAX_BYTES // 16

    def free_unused(self) -> None:
        """Free the memory of scripts that nothing refers to any more, and of the last script's arguments."""
        self._forget_arguments()
        self.expect_garbage()
        before_bytes = self._used() + 1
        while self._used() < before_bytes:  # Each collection only halves Lua's buffer and its table of strings.
            before_bytes = self._used()
            self._runtime.gccollect()

    def collect_some(self) -> bool:
        """Do a short step of garbage collection, and return whether it has ended a cycle."""
        return self._collect_garbage(b"step", _FREEING_STEP_KB)

    def _make_room_for(self, size: int) -> bool:
        if self.has_room_for(size):
            return True
        self._runtime.gccollect()
        return self.has_room_for(size)

    # Code ---------------------------------------------------------------------------------------------------------

    def compile(self, code: bytes, name: str) -> LuaFunction:
        """Compile a script and return the Lua function. Raises CompileError."""
        if not self._make_room_for(_COMPILE_FACTOR * len(code)):
            raise CompileError(b"not enough memory")
        if code.startswith(b"\x1b"):
            code = b" " + code  # The blank keeps Lua from loading it as bytecode, which could escape the sandbox.
        try:
            self._chunk_name[1] = name.encode()
            compiled = self._runtime.compile(code, name=name)
            if b"..." in code and (bytecode := safe_bytecode(self._dump(compiled))) is not None:
                compiled = self._runtime.compile(bytecode, name=name)
            return LuaFunction(self._adopt(compiled))
        except TooComplex as problem:
            raise CompileError(f"{name[1:]}:{problem}".encode()) from None
        except self._syntax_error as problem:
            raise CompileError(_text_of(problem)) from None
        except self._memory_error:
            raise CompileError(b"not enough memory") from None

    def _safe_bytecode(self, dumped: bytes) -> bytes | bool | tuple[None, bytes] | None:
        """Call ``safe_bytecode`` for sandbox/code.lua. Return False if Lua has no memory for the result."""
        try:
            bytecode = safe_bytecode(dumped)
        except TooComplex as problem:
            return None, str(problem).encode()
        return bytecode and self._make_room_for(len(bytecode)) and bytecode

    def run(self, function: LuaFunction, key_count: int, arguments: list[bytes]) -> Outcome:
        """Run a script, or a function of a library, with keys and arguments."""
        self.is_exhausted = False
        result: Any = NotImplemented
        try:
            if self._run_in_c is not None and self.debugger is None:
                if not function.number:
                    function.number = self._give_number(function.value)
                result = self._run_in_c(self._address, function.number, key_count, arguments)
            if result is NotImplemented:
                result = self._run_through_lupa(function.value, key_count, arguments)
        except self._lua_error as problem:
            result = _BROKE_OFF, None if isinstance(problem, self._memory_error) else _text_of(problem)
        finally:
            if self._pending:
                self._forget_failure()
        if type(result) is not tuple:
            return _NO_MEMORY if self.is_exhausted else result
        kind = result[0]
        if kind == _BROKE_OFF:
            self._restore_hook()
        if self.is_exhausted:
            return _NO_MEMORY
        if kind == 1:
            return Reply(result[1])
        if kind == 2:
            return Failed(*result[1:])
        if kind == 3:
            return FailedWithoutTable(result[1])
        return _NO_MEMORY if result[1] is None else Failed(b"ERR " + result[1])

    def _run_through_lupa(self, function: Any, key_count: int, arguments: list[bytes]) -> Any:
        size = 0
        for argument in arguments:
            size += 64 + len(argument)
        if self._used() + size >= self._full_bytes and not self._make_room_for(size):
            return _BROKE_OFF, None
        if self.debugger is None and len(arguments) <= _ARGUMENTS_ON_STACK_MAX:
            return self._run_with(function, key_count, *arguments)
        run = self._run if self.debugger is None else self._prepare_debugger()
        return run(function, self._table(arguments[:key_count]), self._table(arguments[key_count:]))

    def _restore_hook(self) -> None:
        """Set the hook back to counting instructions.

        After a kill the hook runs on every line. ``_is_restoring`` keeps it from ending the code that resets it.
        """
        self._is_restoring = True
        self._runtime.gccollect()
        self._reset_hook()
        self._is_restoring = False

    def load_library(self, function: LuaFunction) -> bytes | None:
        """Run the body of a library; return None, or the text of the error."""
        self.is_exhausted = False
        self._collect_garbage(b"step", _STEP_KB)
        try:
            result = self._load_library(function.value)
        except self._lua_error as problem:
            self._restore_hook()
            return b"ERR " + _text_of(problem)
        finally:
            if self._pending:
                self._forget_failure()
        return None if result is True else result[1]

    # Debugging ----------------------------------------------------------------------------------------------------

    def _prepare_debugger(self) -> Any:
        """Load the Lua part of the debugger at its first use. Return the function that runs a script in it."""
        if not self._has_debugger:
            self._has_debugger = True
            functions = {
                name.encode(): self._guarded(partial(self._call_debugger, name))
                for name in ("arrive", "break_next", "log", "log_debug", "log_frame", "log_value", "next_task")
            }
            offered = self._runtime.execute(_DEBUGGER, self._debugger_tools, self._table(functions), name="=\1redis")
            self._attach_debugger(offered)
        return self._run_debugged

    def _call_debugger(self, name: str, *arguments: Any) -> Any:
        """Call a method of the current debug session."""
        return getattr(self.debugger, name)(*arguments)

    def call_for_debugger(self, argv: list[bytes]) -> None:
        """Run a command that the debugging client entered, as redis.call does. Raises ScriptFailure."""
        reply = self._perform(tuple(argv))
        if reply.startswith(b"-"):
            raise failure_of(reply)

    # Functions called from Lua ------------------------------------------------------------------------------------

    def _note_failure(self, failure: ScriptFailure) -> None:
        """Keep the text of a failure until Lua asks for it."""
        if self.debugger is not None:
            self.debugger.note_failure(failure)
        self._pending = self._fields(failure)

    def _fields(self, failure: ScriptFailure) -> dict[bytes, Any]:
        return failure.fields() | {b"err": reworded(failure.message, self._settings)}

    def _note_bug(self) -> None:
        """Log the exception that is being handled, a bug of this server, and note a failure for the script."""
        self._host.report_exception()
        self._note_failure(ScriptFailure(b"ERR internal error, see the server's log"))

    def _fail(self) -> NoReturn:
        raise _FAILURE.with_traceback(None)

    def _forget_failure(self) -> None:
        """Free the frames that the last failure has passed through, and with them the request's arguments.

        lupa keeps the last exception of a function called from Lua until an exception leaves Lua. This method therefore
        lets one leave.
        """
        self._pending = {}
        try:
            self._fail_once_more()
        except (_Failure, self._lua_error):
            _FAILURE.__traceback__ = None

    def _is_full(self) -> bool:
        """Return whether too little memory is left to pass anything to Lua."""
        if self.is_exhausted:
            return True
        if self._used() <= self._full_bytes:
            return False
        # First free unused memory. It counts as exhausted unless enough becomes free to avoid another collection soon.
        self._runtime.gccollect()
        self.is_exhausted = self._used() > self._full_bytes * 9 // 10
        return self.is_exhausted

    def _guarded(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap ``function`` so that Lua may call it."""

        def guarded(*arguments: Any) -> Any:
            try:
                return False if self._is_full() else function(*arguments)
            except ScriptFailure as failure:
                self._note_failure(failure)
            except Exception:
                self._note_bug()
            del arguments
            raise _FAILURE.with_traceback(None)

        return guarded

    def _call(self, *arguments: Any) -> Any:
        """Run redis.call."""
        if self._used() > self._full_bytes and self._is_full():
            return False
        try:
            return self._converted(self._perform(arguments))
        except ScriptFailure as failure:
            self._note_failure(failure)
        except Exception:
            self._note_bug()
        del arguments
        raise _FAILURE.with_traceback(None)

    def _try_call(self, *arguments: Any) -> Any:
        """Run redis.pcall."""
        if self._used() > self._full_bytes and self._is_full():
            return False
        try:
            try:
                return self._converted(self._perform(arguments))
            except ScriptFailure as failure:
                if not self._host.is_running:
                    raise
                if self.debugger is not None:
                    self.debugger.note_failure(failure)
                return self._table(self._fields(failure))
        except ScriptFailure as failure:
            self._note_failure(failure)
        except Exception:
            self._note_bug()
        del arguments
        raise _FAILURE.with_traceback(None)

    def _call_many(self, count: int, arguments: Any) -> Any:
        return self._call(*[arguments[index] for index in range(1, count + 1)])

    def _try_call_many(self, count: int, arguments: Any) -> Any:
        return self._try_call(*[arguments[index] for index in range(1, count + 1)])

    def _finish_call(self) -> Any:
        """End a call of redis.call that script_calls.c has begun: convert the reply or raise the failure."""
        return self._converted(self._take_outcome())

    def _finish_try_call(self) -> Any:
        """End a call of redis.pcall that script_calls.c has begun."""
        try:
            return self._finish_call()
        except ScriptFailure as failure:
            if not self._host.is_running:
                raise
            return self._table(self._fields(failure))

    def _perform(self, arguments: tuple[Any, ...]) -> bytes:
        """Run a command that a script called, and return its encoded reply. Raises ScriptFailure."""
        host = self._host
        if not host.is_running:
            raise ScriptFailure(NOT_RUNNING)
        argv = command_of(arguments, self._has_short_doubles)
        debugger = self.debugger
        if debugger is None:
            return host.call(argv)
        debugger.note_call(argv)
        reply = host.call(argv)
        if not reply.startswith(b"-"):
            debugger.note_reply(reply)
        return reply

    def _converted(self, reply: bytes) -> Any:
        """Convert a reply for Lua. If Lua has no memory for the value, the script is ended."""
        size = len(reply)
        # A table takes at most 40 bytes, and a string 25, for an element that takes 4 bytes in a reply.
        if size > 4096 and not self.has_room_for((2 if reply[0] in _WITHOUT_TABLE else 20) * size):
            self.is_exhausted = True
            return False
        return value_of_reply(reply, self._table)

    def _unwrap(self, failure: Any) -> Any:
        """Return the failure's fields as a table if ``failure`` is our exception, else return it unchanged."""
        return self._table(self._pending) if failure is _FAILURE else failure

    def _interrupt(self) -> Any:
        if self._is_restoring:
            return None
        try:
            ending = self._host.interrupt() if self.debugger is None else None
        except Exception:
            self._host.report_exception()
            ending = None
        return _EXHAUSTED if self._is_full() else ending

    def _count_error(self, message: bytes, is_counted: bool) -> None:
        if is_counted:
            self._host.note_error()
        else:
            self._host.count_error(message)


_EXHAUSTED: Final = 3
_BROKE_OFF: Final = 4
"""The kind of result after an error outside the script: its reply was too large, or it was killed while the reply was
built. The error's text follows, or None if memory was short. ``outcome`` in running.lua lists the other kinds."""
_NO_MEMORY: Final = Failed(b"ERR not enough memory")
_WITHOUT_TABLE: Final = b"$:+-"
"""The first bytes of replies that become a string or a number."""


def _text_of(problem: Exception) -> bytes:
    """Return the message of a Lua error as bytes."""
    text = problem.args[0] if problem.args else b""
    return text if isinstance(text, bytes) else str(text).encode("latin-1", "replace")
