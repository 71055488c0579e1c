"""Commands and replies as a page shows them: short, printable, and without passwords, because people share pages."""

from __future__ import annotations

import codecs
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.node.config.hidden_passwords import HIDDEN, is_secret
from cluster.simulation.recording.resp import Error, Snapshot, Status, Value

WORD_BYTES_MAX: Final = 100
TEXT_LENGTH_MAX: Final = 600
_WORDS_BEHIND: Final = {
    b"HELLO": {b"AUTH": 2},
    b"MIGRATE": {b"AUTH": 1, b"AUTH2": 2},
    b"$": dict.fromkeys((b"-A", b"-U", b"--PASS", b"--PASSWORD", b"--FROM-PASS", b"--SENTINEL-PASSWORD"), 1),
}
"""For each command, the options with a password, and its distance from them. ``$`` begins a command of the CLI."""
_SECRET_REPLIES: Final = ([b"ACL", b"GENPASS"], [b"ACL", b"GETUSER"], [b"ACL", b"LIST"])
_PASSWORD_RULES: Final = (b">", b"<", b"#", b"!")
_VALUE_OF_OPTION: Final = re.compile(r"( --[\w-]+)=")
_PASSWORD_IN_URL: Final = re.compile(r"(://[^\s/:@]*:)[^\s/@]+(?=@)")


def printable(text: str) -> str:
    """Return a text with escapes in place of its control characters, line ends and marks of direction."""
    return text if text.isprintable() else "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def word_text(word: bytes, *, is_quoted: bool = False) -> str:
    """Return the beginning of a word. Bytes that are no UTF-8 look like ``\\xff``."""
    decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")  # It omits a character that the limit splits.
    text = printable(decoder.decode(word[:WORD_BYTES_MAX], final=len(word) <= WORD_BYTES_MAX))
    text = f'"{text}"' if is_quoted or not text or " " in text else text
    return text if len(word) <= WORD_BYTES_MAX else f"{text}… ({len(word)} bytes)"


def joined(parts: Iterable[str], between: str = " ") -> str:
    """Join the first parts, as far as they fit into a text."""
    text = ""
    for part in parts:
        if len(text) > TEXT_LENGTH_MAX:
            return f"{text}{between}…"
        text += between + part if text else part
    return text


def shortened(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else text[: length_max - 1] + "…"


def reply_text(value: Value) -> str:
    """Return a reply in one line."""
    if isinstance(value, list):
        return f"[{joined(map(reply_text, value), ', ')}]"
    if isinstance(value, Status | Error):
        return shortened(printable(value.decode(errors="backslashreplace")), TEXT_LENGTH_MAX)
    if isinstance(value, bytes):
        return word_text(value, is_quoted=True)
    return f"snapshot ({value:d} bytes)" if isinstance(value, Snapshot) else "nil" if value is None else str(value)


def _password_indexes(words: Sequence[bytes]) -> Iterable[int]:
    name, places = words[0].upper(), range(1, len(words))
    if name == b"AUTH":
        return places[-1:]
    if name in _WORDS_BEHIND:
        return [at + far for at in places if (far := _WORDS_BEHIND[name].get(words[at].upper())) and at + far in places]
    if name == b"ACL":
        return [at for at in places if words[at].startswith(_PASSWORD_RULES)]
    if name in (b"CONFIG", b"SENTINEL") and b"SET" in (word.upper() for word in words[1:3]):
        return [at for at in places[2:] if is_secret(words[at - 1]) and (name != b"CONFIG" or at % 2)]
    return ()


class Passwords:
    """The passwords that a recording has seen."""

    def __init__(self) -> None:
        self._seen: set[str] = set()

    def command_text(self, words: Sequence[bytes]) -> str:
        """Return a command without its passwords."""
        return joined(map(word_text, self._without(words)))

    def _without(self, words: Sequence[bytes]) -> list[bytes]:
        shown = list(words)
        for at in _password_indexes(words):
            is_rule = words[0].upper() == b"ACL"
            self._seen.add(words[at][is_rule:].decode(errors="backslashreplace"))
            shown[at] = words[at][:is_rule] + HIDDEN
        return shown

    def reply_text(self, command: Sequence[bytes], value: Value) -> str:
        """Return the reply to a command without passwords and their hashes."""
        names = [word.upper() for word in command[:2]]
        if isinstance(value, Error):
            return self.hide(reply_text(value))
        if names in _SECRET_REPLIES:
            return HIDDEN.decode()
        if names[:1] in ([b"CONFIG"], [b"SENTINEL"]) and b"GET" in (word.upper() for word in command[1:3]):
            if isinstance(value, list):
                value = [
                    HIDDEN if at % 2 and each and is_secret(value[at - 1]) else each for at, each in enumerate(value)
                ]
        return reply_text(value)

    def note_line(self, text: str) -> None:
        """Note the passwords in a step, or in a command line of the CLI."""
        words = _VALUE_OF_OPTION.sub(r"\1 ", text).encode(errors="backslashreplace").split()
        if words[:2] == [b"STEP", b"set"]:
            for at in range(2, len(words)):  # Machines can precede the directive.
                self._without([b"CONFIG", b"SET", *words[at : at + 2]])
            self._without([b"ACL", *words])
        elif words[:1] in ([b"STEP"], [b"$"]):
            for at in range(len(words)):
                self._without([b"$" if words[at] == b"tool" else words[at], *words[at + 1 :]])

    def note_directives(self, directives: Mapping[str, object]) -> None:
        """Note the passwords in a configuration. The line of a step does not show where one with spaces ends."""
        self._seen.update(
            value for name, value in directives.items() if isinstance(value, str) and is_secret(name.encode())
        )

    def hide(self, text: str) -> str:
        """Return a text without the words that have been passwords, and without the passwords in URLs."""
        text = _PASSWORD_IN_URL.sub(rf"\1{HIDDEN.decode()}", text)
        for password in sorted(filter(None, self._seen), key=lambda seen: (-len(seen), seen)):
            if password in text:
                text = re.sub(rf"(?<!\w){re.escape(password)}(?!\w)", HIDDEN.decode(), text)
        return text
