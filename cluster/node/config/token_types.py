"""The types of ``cluster-token`` and ``cluster-token-file``. No error text and no CONFIG GET shows a token."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Sequence
from typing import Any, Final

from cluster.base.errors import ConfigError, reason_of
from cluster.base.files.text_files import normalized_text
from cluster.base.machine import MACHINE
from cluster.base.resp.quoting import c_string, quote
from cluster.base.settings import NO_TOKEN, TOKENS_MAX, Settings, TokenFile, decode_text, encode_text
from cluster.node.config.hidden_passwords import HIDDEN
from cluster.node.config.value_types import RewriteLine, ValueType

TOKEN_BYTES_MIN: Final = 16
"""An attacker who records a handshake can guess tokens offline, so a short token gives no protection."""
TOKEN_FILE_BYTES_MAX: Final = 4096
_CHARACTERS: Final = re.compile(rb"[\s!#-&(-~]*")


def _tokens(text: bytes) -> tuple[bytes, ...]:
    """Return the different words of ``text``. Raises ConfigError if they are no list of tokens."""
    words = tuple(dict.fromkeys(NO_TOKEN if word.lower() == NO_TOKEN else word for word in text.split()))
    if not _CHARACTERS.fullmatch(text):
        raise ConfigError("a token may have only printable ASCII characters, and no quotes")
    if len(words) > TOKENS_MAX:
        raise ConfigError("a token cannot contain spaces, and only one more token or the word none may follow it")
    if any(len(word) < TOKEN_BYTES_MIN and word != NO_TOKEN for word in words):
        raise ConfigError(
            f"a token needs at least {TOKEN_BYTES_MIN} characters without spaces. Make one with: openssl rand -hex 32"
        )
    return () if words == (NO_TOKEN,) else words


class Tokens(ValueType):
    """One token, or two during a change. ``none`` stands for links without a token."""

    takes_many = True
    label = "one or two tokens"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> tuple[bytes, ...]:
        if not b"".join(arguments).strip():  # A variable that is not set must not leave the bus open unnoticed.
            raise ConfigError("the token is empty, or has a quote. For a bus without a token, write: none")
        return _tokens(b" ".join(arguments))

    def show(self, value: tuple[bytes, ...]) -> bytes:
        return b" ".join(word if word == NO_TOKEN else HIDDEN for word in value or (NO_TOKEN,))

    def rewrite(self, name: bytes, value: tuple[bytes, ...], default: tuple[bytes, ...]) -> list[RewriteLine]:
        return [(b" ".join([name, *map(quote, value)]), True)] if value else []


class TokenPath(ValueType):
    """The path of a file with tokens. The file is read whenever the directive is set."""

    label = "path"

    def parse(self, arguments: Sequence[bytes], settings: Settings, current: Any) -> TokenFile | None:
        path = decode_text(c_string(arguments[0]))
        if not path:
            return None
        try:
            path = MACHINE.files.abspath(path)
            return TokenFile(path, _tokens(_read(path)))
        except (OSError, ConfigError) as problem:
            reason = reason_of(problem) if isinstance(problem, OSError) else problem
            raise ConfigError(f"Can't use the token file '{path}': {reason}") from None

    def show(self, value: TokenFile | None) -> bytes:
        return encode_text(value.path) if value else b""

    def rewrite(self, name: bytes, value: TokenFile | None, default: None) -> list[RewriteLine]:
        return [(b"%b %b" % (name, quote(self.show(value))), True)] if value else []


def _read(path: str) -> bytes:
    """Return the text of a token file. Raises OSError and ConfigError."""
    descriptor = MACHINE.files.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    try:
        if not stat.S_ISREG(MACHINE.files.fstat(descriptor).st_mode):
            raise ConfigError("it is not a regular file")
        content = MACHINE.files.read(descriptor, TOKEN_FILE_BYTES_MAX + 1)
    finally:
        MACHINE.files.close(descriptor)
    if len(content) > TOKEN_FILE_BYTES_MAX:
        raise ConfigError(f"it has more than {TOKEN_FILE_BYTES_MAX} bytes")
    text = normalized_text(content)
    if not text.strip():
        raise ConfigError("it is empty")
    return text
