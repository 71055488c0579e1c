"""The control port, on which a test in any language sends the CLI's commands for running servers as RESP.

Each connection has a thread in the keeper. It parses a request with the CLI's parser and sends it to the keeper as the
CLI does, so the commands of all clients run one at a time. ``up`` and ``run`` are left out, because only their options
name programs, directories and directives.
"""

from __future__ import annotations

import contextlib
import difflib
import hmac
import os
import socket
import threading
from collections.abc import Callable
from typing import IO, Any, Final

from cluster.admin.command_line import CommandLineError, HelpRequested, help_text, parse
from cluster.admin.command_table import COMMAND_GROUPS, COMMANDS, PROGRAM
from hashslot import __version__, directives, real_time
from hashslot.access import Login
from hashslot.connection import as_bytes
from hashslot.local_commands import lines_of, printable, request_of

PORT_COMMANDS: Final = tuple(
    name for names in COMMAND_GROUPS.values() for name in names if COMMANDS[name].is_local and name not in ("up", "run")
)
MAX_CLIENTS: Final = 100
MAX_WORDS: Final = 256
MAX_REQUEST_BYTES: Final = 65_536
_LOGIN_S: Final = 30.0
_LAST_REPLY_S: Final = 5.0
_ACCEPT_PAUSE_S: Final = 0.1
_OK: Final = b"+OK\r\n"
_INFO: Final = "# Server\r\nredis_version:7.0.15\r\nredis_mode:standalone\r\nloading:0\r\nrole:master\r\n"
_BEFORE_LOGIN: Final = ("auth", "hello", "quit")


class _Refusal(Exception):
    """An error reply. The text begins with its code."""


class _ProtocolError(Exception):
    """Input after which the connection is closed."""


class ControlPort:
    """The listener. ``ask`` sends a request to the keeper of the servers on ``first_port``."""

    def __init__(self, host: str, port: int, login: Login, first_port: int, ask: Callable[..., Any]) -> None:
        self.login = login
        self.first_port = first_port
        self.ask = ask
        self.last_reply = threading.Lock()
        """Held during DOWN, so that the keeper does not exit before the reply is sent."""
        self._free_places = threading.Semaphore(MAX_CLIENTS)
        try:
            self._listener = socket.create_server(
                (host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
            )
        except OSError as failure:
            raise OSError(f"the control port {port} cannot be opened: {os.strerror(failure.errno or 0)}") from None
        self.port: int = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def stop_listening(self) -> None:
        """Free the port for the next keeper. Open connections stay."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)  # On Linux, close alone does not end a waiting accept.
        self._listener.close()

    def close(self) -> None:
        """Stop listening, and wait for the reply to DOWN."""
        self.stop_listening()
        self.last_reply.acquire(timeout=_LAST_REPLY_S)

    def _accept(self) -> None:
        while self._listener.fileno() >= 0:
            try:
                client, _ = self._listener.accept()
            except OSError:  # The listener is closing, or the process has no free descriptor.
                real_time.sleep(_ACCEPT_PAUSE_S)
                continue
            if self._free_places.acquire(blocking=False):
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()
            else:
                with client, contextlib.suppress(OSError):
                    client.sendall(_error("ERR max number of clients reached"))

    def _serve(self, client: socket.socket) -> None:
        session = _Session(self, client)
        with client, client.makefile("rb") as stream, contextlib.suppress(OSError, EOFError):
            try:
                client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while session.is_open:
                    client.settimeout(None if session.is_authenticated else _LOGIN_S)
                    if words := _read_request(stream):
                        with self.last_reply if words[0].lower() == "down" else contextlib.nullcontext():
                            client.sendall(session.reply_to(words))
            except _ProtocolError as failure:
                client.sendall(_error(f"ERR Protocol error: {failure}"))
            finally:
                self._free_places.release()


class _Session:
    """The state of one connection, and the replies to its requests."""

    def __init__(self, port: ControlPort, client: socket.socket) -> None:
        self._client = client
        self._port = port
        self._protocol = 2
        self.is_authenticated = not port.login.password
        self.is_open = True

    def reply_to(self, words: list[str]) -> bytes:
        name, arguments = words[0].lower(), words[1:]
        try:
            if not self.is_authenticated and name not in _BEFORE_LOGIN:
                raise _Refusal("NOAUTH Authentication required.")
            if name in _CONNECTION_COMMANDS:
                return _CONNECTION_COMMANDS[name](self, arguments)
            return self._run(_known(name), arguments)
        except _Refusal as refusal:
            return _error(str(refusal))
        except (CommandLineError, RuntimeError, ValueError) as failure:
            return _error(f"ERR {str(failure).removeprefix('[ERR] ')}")

    def _run(self, name: str, words: list[str]) -> bytes:
        """Run a command of the CLI. A command that changes something replies OK, unless it has ``--json``."""
        try:
            _, arguments = parse([name, "--port", str(self._port.first_port), *words])
        except HelpRequested:
            return self.help([name])
        if arguments.port != self._port.first_port:
            raise ValueError(f"This control port serves only the servers on port {self._port.first_port}.")
        request = request_of(name, arguments)
        has_output = arguments.json or name in ("status", "record")
        result = self._port.ask(**request, client=self._client, shows_warnings=arguments.json, needs_status=has_output)
        lines = lines_of(request, result, as_json=arguments.json) if has_output else []
        return _bulk("\n".join(lines)) if lines else _OK

    def help(self, words: list[str]) -> bytes:
        if words:
            lines = help_text([_known(words[0].lower())]).replace(f"{PROGRAM} ", "").splitlines()
        else:
            lines = [f"{name.upper()} {COMMANDS[name].synopsis}".strip() for name in PORT_COMMANDS]
            lines = [f"{line:28}{COMMANDS[name].summary}" for line, name in zip(lines, PORT_COMMANDS, strict=True)]
            lines.append(f"{'HELP [command]':28}show the options of a command")
        return b"*%d\r\n" % len(lines) + b"".join(b"+%b\r\n" % as_bytes(line) for line in lines)

    def auth(self, words: list[str]) -> bytes:
        if len(words) not in (1, 2):
            raise _Refusal("ERR wrong number of arguments for 'auth' command")
        username, password = self._port.login
        is_known = len(words) == 1 or words[0] in ("default", username)
        if password and not (hmac.compare_digest(as_bytes(words[-1]), as_bytes(password)) and is_known):
            raise _Refusal("WRONGPASS invalid username-password pair or user is disabled.")
        self.is_authenticated = True
        return _OK

    def hello(self, words: list[str]) -> bytes:
        if words and words[0] not in ("2", "3"):
            raise _Refusal("NOPROTO unsupported protocol version")
        options = words[1:]
        while options:
            length = {"auth": 3, "setname": 2}.get(options[0].lower())
            if length is None or len(options) < length:
                raise _Refusal(f"ERR Syntax error in HELLO option '{options[0]}'")
            if options[0].lower() == "auth":
                self.auth(options[1:length])
            del options[:length]
        if not self.is_authenticated:
            raise _Refusal("NOAUTH HELLO must be called with the client already authenticated")
        self._protocol = int(words[0]) if words else self._protocol
        fields = {
            "server": _bulk("redis"),
            "version": _bulk("7.0.15"),
            "proto": b":%d\r\n" % self._protocol,
            "id": b":1\r\n",
            "mode": _bulk("standalone"),
            "role": _bulk("master"),
            "modules": b"*0\r\n",
        }
        return self.map(fields)

    def map(self, fields: dict[str, bytes]) -> bytes:
        header = b"%%%d\r\n" % len(fields) if self._protocol == 3 else b"*%d\r\n" % (2 * len(fields))
        return header + b"".join(_bulk(name) + value for name, value in fields.items())

    def config(self, words: list[str]) -> bytes:
        if not words or words[0].lower() != "get":
            raise _Refusal("ERR the control port has no configuration")
        return self.map({})

    def client(self, words: list[str]) -> bytes:
        subcommand = words[0].lower() if words else ""
        if subcommand == "id":
            return b":1\r\n"
        if subcommand not in ("setname", "setinfo", "no-evict", "no-touch", "capa"):
            raise _Refusal(f"ERR unknown subcommand '{subcommand[:128]}'. This is the control port, not a server.")
        return _OK

    def quit(self, _words: list[str]) -> bytes:
        self.is_open = False
        return _OK


_CONNECTION_COMMANDS: Final[dict[str, Callable[[_Session, list[str]], bytes]]] = {
    "auth": _Session.auth,
    "client": _Session.client,
    "command": lambda _session, _words: b"*0\r\n",
    "config": _Session.config,
    "echo": lambda _session, words: _bulk(" ".join(words)),
    "hello": _Session.hello,
    "help": _Session.help,
    "info": lambda _session, _words: _bulk(f"{_INFO}hashslot_control_port:{__version__}\r\n"),
    "ping": lambda _session, words: _bulk(words[0]) if words else b"+PONG\r\n",
    "quit": _Session.quit,
    "readonly": lambda _session, _words: _OK,
    "select": lambda _session, _words: _OK,
}
"""HELP, and the commands that client libraries send on their own."""


def _known(name: str) -> str:
    if name not in PORT_COMMANDS:
        close = difflib.get_close_matches(name[:128], PORT_COMMANDS, n=1, cutoff=0.8)
        is_safe = close and not COMMANDS[close[0]].deletes_data
        advice = f"Did you mean {close[0].upper()}?" if is_safe else "This is the control port; try HELP."
        raise _Refusal(f"ERR unknown command '{name[:128]}'. {advice}")
    return name


def _read_request(stream: IO[bytes]) -> list[str]:
    """Return the words of the next request. Raises EOFError at the end of the connection."""
    line = _read_line(stream)
    if not line.startswith(b"*"):
        return _inline_request(line)
    words = []
    room = MAX_REQUEST_BYTES
    for _ in range(_length(line, b"*", MAX_WORDS, "invalid multibulk length")):
        length = _length(_read_line(stream), b"$", room, "invalid bulk length")
        room -= length
        word = stream.read(length + 2)
        if word[length:] != b"\r\n":
            raise _ProtocolError("invalid bulk length")
        words.append(word[:length].decode(errors="surrogateescape"))
    return words


def _inline_request(line: bytes) -> list[str]:
    """Return the words of a line as typed into netcat. A line that is no command ends the connection.

    A web page can make a browser send ``POST / HTTP/1.1`` to a loopback port, with ``RESET`` as a line of the body.
    Skipping unknown lines would run it. The rule also covers text that a page puts into a TLS or WebRTC handshake.
    """
    words = directives.words(line.decode(errors="surrogateescape"))
    if words and words[0].lower() not in (*PORT_COMMANDS, *_CONNECTION_COMMANDS):
        raise _ProtocolError("unknown inline command; try HELP")
    if len(words) > MAX_WORDS:
        raise _ProtocolError("too big inline request")
    return words


def _read_line(stream: IO[bytes]) -> bytes:
    line = stream.readline(MAX_REQUEST_BYTES)
    if not line.endswith(b"\n"):
        raise _ProtocolError("too big inline request") if len(line) == MAX_REQUEST_BYTES else EOFError
    return line.rstrip(b"\r\n")


def _length(line: bytes, prefix: bytes, limit: int, problem: str) -> int:
    digits = line[1:]
    if line[:1] != prefix or not digits.isdigit() or len(digits) > len(str(MAX_REQUEST_BYTES)) or int(digits) > limit:
        raise _ProtocolError(problem)
    return int(digits)


def _bulk(text: str) -> bytes:
    encoded = as_bytes(text)
    return b"$%d\r\n%b\r\n" % (len(encoded), encoded)


def _error(text: str) -> bytes:
    return b"-%b\r\n" % printable(text).replace("\n", " ").encode()
