"""Mutual challenge-response authentication of a bus link with a token, which is never sent.

A token is the ``cluster-token``, or a key of member_keys.py.

1. The caller, which has connected, sends its greeting: MAGIC, whether it admits links without a token, and a fresh
   nonce that begins with VERSION.
2. The listener sends its greeting.
3. The caller sends the number of its tokens, and a proof for each.
4. The listener answers each proof that fits one of its tokens with a proof of its own, and the others with zeros.
   Proofs and keys are an HMAC-SHA-256 of a label and both greetings, with the token as its key.

The listener sends nothing that depends on a token until the caller has proven that token. Every purpose and direction
has its own label, so no proof can be reflected or used as a key.

A token that its sender only remembers has another label, so both ends learn which tokens are current at both. The keys
for the records (message_auth.py) depend on all proven tokens, so that the holder of a former token cannot take over a
link that has also proved a current one.

A server without a token closes the link after step 1, because a greeting is not a valid bus packet.
"""

from __future__ import annotations

import enum
import hmac
from collections.abc import Sequence
from typing import Final

from cluster.base.settings import NO_TOKEN
from cluster.gossip.transport.message_auth import MAC_BYTES, MessageAuthenticator

MAGIC: Final = b"HStok1"
NONCE_BYTES: Final = 32
TOKEN_REQUIRED: Final = MAGIC + b"!"
"""The beginning of a greeting if its sender admits no link without a token."""
_TOKEN_OPTIONAL: Final = MAGIC + b"?"
TOKEN_REQUIRED_REPLY: Final = TOKEN_REQUIRED + bytes(NONCE_BYTES)
"""The answer to a caller that has sent a packet instead of a greeting."""
GREETING_BYTES: Final = len(TOKEN_REQUIRED_REPLY)
VERSION: Final = b"HSkeys2\0"
_GREETING_HEADS: Final = (TOKEN_REQUIRED + VERSION, _TOKEN_OPTIONAL + VERSION)
PROOFS_MAX: Final = 128
"""The most tokens that one end uses. It bounds the work for a handshake."""
_FORMER: Final = b", formerly"
_NO_PROOF: Final = bytes(MAC_BYTES)
HEAD_BYTES: Final = 16
"""This many bytes distinguish a greeting from a packet and from a probe."""


class Outcome(enum.Enum):
    OPEN = enum.auto()
    PROVEN = enum.auto()
    OTHER_TOKEN = enum.auto()
    NO_GREETING = enum.auto()


class Handshake:
    """One end of a handshake. The caller sends ``greeting`` first. Both ends send what ``feed`` returns."""

    def __init__(self, tokens: Sequence[bytes], nonce: bytes, *, is_caller: bool, former: Sequence[bytes] = ()) -> None:
        """``nonce`` has NONCE_BYTES random bytes, which are never used again. ``former``: the remembered tokens."""
        self._tokens = [token for token in dict.fromkeys((*tokens, *former)) if token != NO_TOKEN][:PROOFS_MAX]
        self._current = tokens
        self._is_caller = is_caller
        self._greetings = b""
        self.admits_none = NO_TOKEN in tokens
        self.greeting = (_TOKEN_OPTIONAL if self.admits_none else TOKEN_REQUIRED) + VERSION + nonce[len(VERSION) :]
        self.outcome = Outcome.OPEN
        self.shared: list[bytes] = []
        """The tokens that both ends have, and NO_TOKEN if both admit links without a token."""
        self.agreed: list[bytes] = []
        """The tokens that are current at both ends, in the order of the caller."""
        self.authenticator: MessageAuthenticator | None = None
        """The authenticator for all bytes after the handshake."""
        self.rest = b""
        """The received bytes that are no part of the handshake."""

    @property
    def has_tokens(self) -> bool:
        return bool(self._tokens)

    def feed(self, chunk: bytes) -> bytes:
        """Take bytes of the peer while the outcome is OPEN or NO_GREETING, and return the bytes to send."""
        self.rest += chunk
        answer = b""
        if not self._greetings:
            if len(self.rest) >= HEAD_BYTES and not self.rest.startswith(_GREETING_HEADS):
                self.outcome = Outcome.NO_GREETING
                return b""
            if len(self.rest) < GREETING_BYTES:
                return b""
            answer = self._greeted(self._take(GREETING_BYTES))
        count = int.from_bytes(self.rest[:1])
        if len(self.rest) >= 1 + count * MAC_BYTES:
            self._take(1)
            proofs = self._take(count * MAC_BYTES)
            answer += self._verify_proofs([proofs[at : at + MAC_BYTES] for at in range(0, len(proofs), MAC_BYTES)])
        return answer

    def _take(self, count: int) -> bytes:
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def _greeted(self, theirs: bytes) -> bytes:
        self._greetings = self.greeting + theirs if self._is_caller else theirs + self.greeting
        if self.admits_none and theirs.startswith(_TOKEN_OPTIONAL):
            self.shared.append(NO_TOKEN)
        return self._proofs(self._tokens, b"proof of caller") if self._is_caller else self.greeting

    def _proofs(self, tokens: Sequence[bytes], label: bytes) -> bytes:
        """Return the message with a proof for each token, and zeros for each empty one."""
        former = label + _FORMER
        proofs = b"".join(
            self._derive(token, label if token in self._current else former) if token else _NO_PROOF for token in tokens
        )
        return bytes([len(tokens)]) + proofs

    def _verify_proofs(self, proofs: list[bytes]) -> bytes:
        label = b"proof of listener" if self._is_caller else b"proof of caller"
        # The time of a lookup reveals nothing of use, because the expected proofs are new in every handshake.
        current = {self._derive(token, label): token for token in self._tokens}
        expected = current | {self._derive(token, label + _FORMER): token for token in self._tokens}
        fitting = [expected.get(proof, b"") for proof in proofs]
        proven = [token for token in fitting if token]
        self.shared += proven
        self.agreed = [current[proof] for proof in proofs if proof in current and current[proof] in self._current]
        self.outcome = Outcome.PROVEN if proven else Outcome.OTHER_TOKEN
        if proven:
            secret = b" ".join(proven)
            keys = [self._derive(secret, b"key of " + end) for end in (b"caller", b"listener")]
            sending, receiving = keys if self._is_caller else reversed(keys)
            self.authenticator = MessageAuthenticator(sending, receiving)
        return b"" if self._is_caller else self._proofs(fitting, b"proof of listener")

    def _derive(self, token: bytes, label: bytes) -> bytes:
        return hmac.digest(token, label + b"\0" + self._greetings, "sha256")
