"""The Lua debugger: a session in which a client steps through its script.

:class:`DebugSession` decides where a script stops, reads the client's commands and writes the output. debugger.lua
calls it for every line of the script. That file contains what only Lua can do: read variables and the stack, and run
code. A :class:`Console` transports the bytes; the script waits while it does.

Nothing here calls into Lua. Nothing here uses sockets or the clock.

The client sends arrays of bulk strings, one command per read; further bytes of a read are dropped. It receives arrays
of simple strings, one for each command and one whenever the script stops.

Source: eval.c (ldb*), script_lua.c, redis-cli.c.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, Protocol

import attrs

from cluster.base.compat.wording import reworded
from cluster.base.errors import ProtocolError
from cluster.base.resp.integers import atoi
from cluster.base.resp.quoting import c_string, quote
from cluster.base.settings import Settings
from cluster.store.keyspace.strings import parse_int64
from cluster.store.scripting.conversion import ScriptFailure

BREAKPOINTS_MAX: Final = 64
LENGTH_MAX_DEFAULT: Final = 256
_LENGTH_MAX_LEAST: Final = 60
_WORDS_MAX: Final = 1024
_WORD_BYTES_MAX: Final = 1024
_BUFFER_BYTES_MAX: Final = 1 << 20
_SHOWN_ARGUMENTS: Final = 10
_CONTEXT_LINES: Final = 5
_WHOLE: Final = 1_000_000

_TRIMMED: Final = b"<hint> The above reply was trimmed. Use 'maxlen 0' to disable trimming."
_PROTOCOL_ERROR: Final = b"protocol error"
_STEPPING: Final = frozenset({b"s", b"step", b"n", b"next"})
_RESUMING: Final = _STEPPING | {b"c", b"continue"}
_ONE_LINE: Final = bytes.maketrans(b"\r\n", b"  ")

HELP: Final = (
    b"Redis Lua debugger help:",
    b"[h]elp               Show this help.",
    b"[s]tep               Run current line and stop again.",
    b"[n]ext               Alias for step.",
    b"[c]ontinue           Run till next breakpoint.",
    b"[l]ist               List source code around current line.",
    b"[l]ist [line]        List source code around [line].",
    b"                     line = 0 means: current position.",
    b"[l]ist [line] [ctx]  In this form [ctx] specifies how many lines",
    b"                     to show before/after [line].",
    b"[w]hole              List all source code. Alias for 'list 1 1000000'.",
    b"[p]rint              Show all the local variables.",
    b"[p]rint <var>        Show the value of the specified variable.",
    b"                     Can also show global vars KEYS and ARGV.",
    b"[b]reak              Show all breakpoints.",
    b"[b]reak <line>       Add a breakpoint to the specified line.",
    b"[b]reak -<line>      Remove breakpoint from the specified line.",
    b"[b]reak 0            Remove all breakpoints.",
    b"[t]race              Show a backtrace.",
    b"[e]val <code>        Execute some Lua code (in a different callframe).",
    b"[r]edis <cmd>        Execute a Redis command.",
    b"[m]axlen [len]       Trim logged Redis replies and Lua var dumps to len.",
    b"                     Specifying zero as <len> means unlimited.",
    b"[a]bort              Stop the execution of the script. In sync",
    b"                     mode dataset changes will be retained.",
    b"",
    b"Debugger functions you can call from Lua scripts:",
    b"redis.debug()        Produce logs in the debugger console.",
    b"redis.breakpoint()   Stop execution like if there was a breakpoint in the",
    b"                     next line of code.",
)


@attrs.frozen
class _Wording:
    """The debugger texts that differ between compatibility modes."""

    calling_verbs: tuple[bytes, ...]
    """The debugger's commands that run a command of the server."""
    call_tag: bytes
    api_name: bytes
    debugger_name: bytes


_REDIS_WORDS: Final = _Wording((b"r", b"redis"), b"<redis> ", b"redis", b"Redis Lua debugger")
_VALKEY_WORDS: Final = _Wording((b"r", b"redis", b"v", b"valkey", b"server"), b"<command> ", b"server", b"debugger")


class Console(Protocol):
    """The connection to the debugging client."""

    def send(self, data: bytes) -> None:
        """Send bytes to the client. Failures are ignored."""

    def receive(self) -> bytes:
        """Wait for bytes from the client and return them; empty if the client has disconnected."""

    def elapsed_ms(self) -> int:
        """Return how long the script has run since it began or last continued."""

    def resumed(self) -> None:
        """Record that the script continues after a stop."""


Task = tuple[bytes, ...]
"""A task for the Lua part: name and arguments. The task ``fail`` ends the script with a message."""

_RESUME: Final = None


class DebugSession:
    """The debug session of one EVAL."""

    def __init__(
        self,
        source: bytes,
        console: Console,
        call: Callable[[list[bytes]], object],
        *,
        timeout_ms: int,
        settings: Settings,
    ) -> None:
        """Start a session; ``call`` runs a command as redis.call does.

        After ``timeout_ms`` without a stop, the script is stopped.
        """
        self._console = console
        self._call = call
        self._settings = settings
        self._words = _VALKEY_WORDS if settings.compat_mode.has_server_api else _REDIS_WORDS
        self._timeout_ms = timeout_ms
        source = source.rstrip(b"\r\n")
        self._lines = source.split(b"\n") if source else []
        self._logs: list[bytes] = []
        self._breakpoints: list[int] = []
        self._steps = True
        self._breaks_next = False
        self._current_line = 0
        self._timed_out = False
        self._must_answer = False
        self._buffer = b""
        self._length_max = LENGTH_MAX_DEFAULT
        self._hint_given = False

    # Stopping -----------------------------------------------------------------------------------------------------

    def arrive(self, line: int, is_by_count: bool, is_of_script: bool) -> bool:
        """Decide whether the script stops before this line.

        Lua calls this for every line and, with ``is_by_count``, after many instructions.
        """
        self._current_line = line
        if not is_of_script:
            return False
        is_breakpoint = self._breaks_next or line in self._breakpoints
        self._timed_out = False
        if not self._steps and not is_breakpoint:
            if not is_by_count or self._console.elapsed_ms() < self._timeout_ms:
                return False
            self._timed_out = True
        if is_breakpoint:
            reason = b"%b.breakpoint() called" % self._words.api_name if self._breaks_next else b"break point"
        else:
            reason = b"timeout reached, infinite loop?" if self._timed_out else b"step over"
        self._steps = self._breaks_next = False
        self.log(b"* Stopped at %d, stop reason = %b" % (line, reason))
        self._log_line(line)
        self._must_answer = True
        return True

    def break_next(self) -> bool:
        """Stop at the next line (redis.breakpoint)."""
        self._breaks_next = True
        return True

    def next_task(self) -> Task | None:
        """Execute the client's commands until one needs Lua. Returns None when the script is to continue."""
        while True:
            if self._must_answer:
                self.send_logs()
            try:
                argv = self._next_command()
            except ProtocolError as problem:
                return b"fail", problem.message
            if argv is None:
                return self._client_has_left()
            self._must_answer = True
            verb = c_string(argv[0]).lower()
            if verb in _RESUMING:
                self._steps = verb in _STEPPING
                self._must_answer = False
                self._console.resumed()
                return _RESUME
            task = self._execute(verb, argv)
            if task is not None:
                return task

    def _client_has_left(self) -> Task | None:
        """Let the script run to its end without the client, unless it may be an infinite loop."""
        self._steps = False
        self._breakpoints.clear()
        self._must_answer = False
        if self._timed_out:
            return b"fail", b"timeout during Lua debugging with client closing connection"
        self._console.resumed()
        return _RESUME

    def end(self) -> None:
        """Tell the client that the script has ended. Its reply follows."""
        self.log(b"<endsession>")
        self.send_logs()

    # Commands -----------------------------------------------------------------------------------------------------

    def _next_command(self) -> list[bytes] | None:
        """Return the words of the next command; None if the client has disconnected. Raises ProtocolError."""
        while True:
            argv = _parse(self._buffer)
            if argv is not None:
                self._buffer = b""
                return argv
            data = self._console.receive()
            if not data:
                return None
            self._buffer += data
            if len(self._buffer) > _BUFFER_BYTES_MAX:
                self._buffer = b""
                raise ProtocolError(b"max client buffer reached")

    def _execute(self, verb: bytes, argv: list[bytes]) -> Task | None:
        match verb:
            case b"e" | b"eval":
                code = b" ".join(argv[1:])
                return b"eval", b"return " + code, code
            case b"p" | b"print":
                return (b"print", c_string(argv[1])) if len(argv) == 2 else (b"print_all",)
            case b"t" | b"trace":
                return (b"trace",)
            case b"a" | b"abort":
                self._must_answer = False
                return b"fail", b"script aborted for user request"
            case b"h" | b"help":
                self._logs += HELP
            case b"l" | b"list":
                self._list(argv)
            case b"w" | b"whole":
                self._list_around(1, _WHOLE)
            case b"b" | b"break":
                self._break(argv)
            case b"m" | b"maxlen":
                self._limit_length(argv)
            case _ if verb in self._words.calling_verbs and len(argv) > 1:
                self._run_command(argv)
            case _:
                self.log(b"<error> Unknown %b command or wrong number of arguments." % self._words.debugger_name)
        return None

    def _list(self, argv: Sequence[bytes]) -> None:
        line = atoi(argv[1]) if len(argv) > 1 else 0
        context = atoi(argv[2]) if len(argv) > 2 else _CONTEXT_LINES
        self._list_around(line if line > 0 else self._current_line, context)

    def _list_around(self, line: int, context: int) -> None:
        if line == 0:
            context = _WHOLE
        for number in range(max(line - context, 1), min(line + context, len(self._lines)) + 1):
            self._log_line(number)

    def _break(self, argv: Sequence[bytes]) -> None:
        if len(argv) == 1:
            if not self._breakpoints:
                self.log(b"No breakpoints set. Use 'b <line>' to add one.")
                return
            self.log(b"%d breakpoints set:" % len(self._breakpoints))
            for line in self._breakpoints:
                self._log_line(line)
            return
        for word in argv[1:]:
            number = parse_int64(word)
            if number is None:
                self.log(b"Invalid argument:'%b'" % c_string(word))
            elif number == 0:
                self._breakpoints.clear()
                self.log(b"All breakpoints removed.")
            elif number > 0:
                self._add_breakpoint(number)
            elif -number in self._breakpoints:
                self._breakpoints.remove(-number)
                self.log(b"Breakpoint removed.")
            else:
                self.log(b"No breakpoint in the specified line.")

    def _add_breakpoint(self, line: int) -> None:
        if len(self._breakpoints) == BREAKPOINTS_MAX:
            self.log(b"Too many breakpoints set.")
        elif line > len(self._lines) or line in self._breakpoints:
            self.log(b"Wrong line number.")
        else:
            self._breakpoints.append(line)
            self._list_around(line, 1)

    def _limit_length(self, argv: Sequence[bytes]) -> None:
        if len(argv) == 2:
            self._hint_given = True
            length = atoi(argv[1])
            self._length_max = _LENGTH_MAX_LEAST if length != 0 and length <= _LENGTH_MAX_LEAST else length
        if self._length_max:
            self.log(b"<value> replies are truncated at %d bytes." % self._length_max)
        else:
            self.log(b"<value> replies are unlimited.")

    def _run_command(self, argv: Sequence[bytes]) -> None:
        self._steps = True  # Steps are logged, so the command and its reply are too.
        try:
            self._call(list(argv[1:]))
        except ScriptFailure as failure:
            self.note_failure(failure)
        self._steps = False

    # Output -------------------------------------------------------------------------------------------------------

    def log(self, text: bytes) -> None:
        self._logs.append(text)

    def log_value(self, text: bytes) -> None:
        """Add a line that may have to be shortened to the output."""
        if self._length_max and len(text) > self._length_max:
            self.log(text[: self._length_max] + b" ...")
            if not self._hint_given:
                self._hint_given = True
                self.log(_TRIMMED)
        else:
            self.log(text)

    def log_frame(self, is_innermost: bool, name: bytes | None, line: int) -> None:
        self.log(b"%b %b:" % (b"In" if is_innermost else b"From", b"top level" if name is None else name))
        self._log_line(line)

    def log_debug(self, values: bytes) -> None:
        """Add the values of redis.debug() to the output."""
        self.log(b"<debug> line %d: %b" % (self._current_line, values))

    def _log_line(self, number: int) -> None:
        is_there = 0 < number <= len(self._lines)
        text = c_string(self._lines[number - 1]) if is_there else b"<out of range source code line>"
        mark = b"->" if number == self._current_line else b"  "
        self.log(b"%b%b%-3d %b" % (mark, b"#" if number in self._breakpoints else b" ", number, text))

    def send_logs(self) -> None:
        """Send the collected output as one array."""
        self._must_answer = False
        lines = [b"+%b\r\n" % line.translate(_ONE_LINE) for line in self._logs]
        self._logs.clear()
        self._console.send(b"*%d\r\n%b" % (len(lines), b"".join(lines)))

    # Commands of the script ---------------------------------------------------------------------------------------

    def note_call(self, argv: Sequence[bytes]) -> None:
        """Log a command that the script is about to run."""
        if self._steps:
            more = b" ... (%d more)" % (len(argv) - _SHOWN_ARGUMENTS - 1) if len(argv) > _SHOWN_ARGUMENTS else b""
            self.log(self._words.call_tag + b" ".join(argv[:_SHOWN_ARGUMENTS]) + more)

    def note_reply(self, reply: bytes) -> None:
        """Log the encoded reply of a command, which is no error."""
        if self._steps:
            self.log_value(b"<reply> " + describe_reply(reply))

    def note_failure(self, failure: ScriptFailure) -> None:
        """Log an error that the script gets from redis.call or another function of the server."""
        if not self._steps:
            return
        message = reworded(failure.message, self._settings)
        if failure.is_reply:
            self.log(b"<error> -" + message)
            self.log_value(b"<reply> " + quote(b"-" + message))
        elif message.startswith(b"ERR "):
            self.log(b"<error> " + message[4:])
        else:  # A predefined reply of Redis, which includes its line end.
            self.log(b"<error> -" + message + b"\r\n")

    def note_error_reply(self, text: bytes) -> None:
        """Log the text of redis.error_reply()."""
        if self._steps:
            self.log(b"<error> " + text)


# Parsing ----------------------------------------------------------------------------------------------------------


def _parse(data: bytes) -> list[bytes] | None:
    """Parse the first command; return its words, or None if it is incomplete. Raises ProtocolError.

    This is not the parser for requests. The debugger skips bytes before the array, reads an invalid size as 0, and has
    one text for all errors.
    """
    if not data:
        return None
    start = data.find(b"*", 0, _end_of_text(data, 0))
    if start < 0:
        raise ProtocolError(_PROTOCOL_ERROR)
    header = _header(data, start)
    if header is None:
        return None
    count, position = header
    if not 0 < count <= _WORDS_MAX:
        raise ProtocolError(_PROTOCOL_ERROR)
    argv: list[bytes] = []
    while len(argv) < count:
        if data[position : position + 1] in (b"", b"\0"):
            return None
        if data[position : position + 1] != b"$":
            raise ProtocolError(_PROTOCOL_ERROR)
        header = _header(data, position)
        if header is None:
            return None
        size, position = header
        if not 0 < size <= _WORD_BYTES_MAX:
            raise ProtocolError(_PROTOCOL_ERROR)
        if position + size + 2 > len(data):
            return None
        argv.append(data[position : position + size])
        position += size + 2
        if data[position - 2 : position] != b"\r\n":
            raise ProtocolError(_PROTOCOL_ERROR)
    return argv


def _end_of_text(data: bytes, start: int) -> int:
    end = data.find(b"\0", start)
    return end if end >= 0 else len(data)


def _header(data: bytes, start: int) -> tuple[int, int] | None:
    """Return the number after the mark at ``start`` and the end of its line; None if the line is incomplete."""
    end = data.find(b"\r\n", start, _end_of_text(data, start))
    return None if end < 0 else (atoi(data[start + 1 : end]), end + 2)


# Formatting ---------------------------------------------------------------------------------------------------------


def describe_reply(reply: bytes) -> bytes:
    """Describe an encoded reply in readable form (ldbRedisProtocolToHuman)."""
    return _describe(reply, 0)[0]


def _describe(reply: bytes, start: int) -> tuple[bytes, int]:
    """Describe the value at ``start``; also return its end."""
    kind = reply[start : start + 1]
    if kind not in _KNOWN_KINDS:
        return b"", start
    end = reply.index(b"\r", start)
    line = reply[start + 1 : end]
    end += 2
    if kind == b"$":
        if line == b"-1":
            return b"NULL", end
        size = int(line)
        return quote(reply[end : end + size]), end + size + 2
    if kind in b"*~%":
        return _describe_many(reply, kind, int(line), end)
    if kind in b"+-":
        return quote(kind + line), end
    if kind == b"#":
        return (b"#true" if line[:1] == b"t" else b"#false"), end
    return {b":": line, b"_": b"(null)", b",": b"(double) " + line}[kind], end


_KNOWN_KINDS: Final = frozenset({b":", b"$", b"+", b"-", b"*", b"~", b"%", b"_", b"#", b","})
_BRACKETS: Final = {b"*": (b"[", b"]"), b"~": (b"~(", b")"), b"%": (b"{", b"}")}


def _describe_many(reply: bytes, kind: bytes, count: int, position: int) -> tuple[bytes, int]:
    if count < 0:
        return b"NULL", position
    items = []
    for _ in range(count):
        text, position = _describe(reply, position)
        if kind == b"%":
            value, position = _describe(reply, position)
            text += b" => " + value
        items.append(text)
    opening, closing = _BRACKETS[kind]
    return opening + b",".join(items) + closing, position
