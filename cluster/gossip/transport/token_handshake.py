"""Mutual challenge-response authentication of a bus link with the cluster token, which is never sent.

1. The caller, which has connected, sends its greeting: MAGIC, whether it admits links without a token, and a fresh
   nonce.
2. The listener sends its greeting.
3. The caller sends two proofs, one for each of its tokens. Zeros stand for no token.
4. The listener answers each proof that fits one of its tokens with a proof of its own, and the others with zeros.
   Proofs and keys are an HMAC-SHA-256 of a label and both greetings, with the token as its key. The first token of the
   caller that both ends have gives the keys for the records (message_auth.py).

The listener sends nothing that depends on a token until the caller has proven that token. Every purpose and direction
has its own label, so no proof can be reflected or used as a key.

A server without a token closes the link after step 1, because a greeting is not a valid bus packet.
"""

from __future__ import annotations

import enum
import hmac
from collections.abc import Sequence
from typing import Final

from cluster.gossip.transport.message_auth import MAC_BYTES, MessageAuthenticator
from cluster.settings import NO_TOKEN, TOKENS_MAX

MAGIC: Final = b"HStok1"
NONCE_BYTES: Final = 32
TOKEN_REQUIRED: Final = MAGIC + b"!"
"""The beginning of a greeting if its sender admits no link without a token."""
_TOKEN_OPTIONAL: Final = MAGIC + b"?"
TOKEN_REQUIRED_REPLY: Final = TOKEN_REQUIRED + bytes(NONCE_BYTES)
"""The answer to a caller that has sent a packet instead of a greeting."""
GREETING_BYTES: Final = len(TOKEN_REQUIRED_REPLY)
PROOFS_BYTES: Final = TOKENS_MAX * MAC_BYTES
_NO_PROOF: Final = bytes(MAC_BYTES)
HEAD_BYTES: Final = 16
"""This many bytes distinguish a greeting from a packet and from a probe."""


class Outcome(enum.Enum):
    """The state of a handshake."""

    OPEN = enum.auto()
    PROVEN = enum.auto()
    OTHER_TOKEN = enum.auto()
    NO_GREETING = enum.auto()


class Handshake:
    """One end of a handshake. The caller sends ``greeting`` first. Both ends send what ``feed`` returns."""

    def __init__(self, tokens: Sequence[bytes], nonce: bytes, *, is_caller: bool) -> None:
        """``nonce`` has NONCE_BYTES random bytes, which are never used again."""
        self._tokens = [token for token in tokens if token != NO_TOKEN]
        self._is_caller = is_caller
        self._greetings = b""
        self.admits_none = NO_TOKEN in tokens
        self.greeting = (_TOKEN_OPTIONAL if self.admits_none else TOKEN_REQUIRED) + nonce
        self.outcome = Outcome.OPEN
        self.shared: list[bytes] = []
        """The tokens that both ends have, and NO_TOKEN if both admit links without a token."""
        self.authenticator: MessageAuthenticator | None = None
        """The authenticator for all bytes after the handshake."""
        self.rest = b""
        """The received bytes that are no part of the handshake."""

    def feed(self, chunk: bytes) -> bytes:
        """Take bytes of the peer while the outcome is OPEN, and return the bytes to send."""
        self.rest += chunk
        answer = b""
        if not self._greetings:
            if len(self.rest) >= HEAD_BYTES and not self.rest.startswith((TOKEN_REQUIRED, _TOKEN_OPTIONAL)):
                self.outcome = Outcome.NO_GREETING
                return b""
            if len(self.rest) < GREETING_BYTES:
                return b""
            answer = self._greeted(self._take(GREETING_BYTES))
        if len(self.rest) >= PROOFS_BYTES:
            answer += self._verify_proofs([self._take(MAC_BYTES) for _ in range(TOKENS_MAX)])
        return answer

    def _take(self, count: int) -> bytes:
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def _greeted(self, theirs: bytes) -> bytes:
        self._greetings = self.greeting + theirs if self._is_caller else theirs + self.greeting
        if self.admits_none and theirs.startswith(_TOKEN_OPTIONAL):
            self.shared.append(NO_TOKEN)
        if not self._is_caller:
            return self.greeting
        return b"".join(self._derive(token, b"proof of caller") for token in self._tokens).ljust(PROOFS_BYTES, b"\0")

    def _verify_proofs(self, proofs: list[bytes]) -> bytes:
        label = b"proof of listener" if self._is_caller else b"proof of caller"
        fitting = [self._token_of(proof, label) for proof in proofs]
        proven = [token for token in fitting if token]
        self.shared += proven
        self.outcome = Outcome.PROVEN if proven else Outcome.OTHER_TOKEN
        if proven:
            keys = [self._derive(proven[0], b"key of " + end) for end in (b"caller", b"listener")]
            self.authenticator = MessageAuthenticator(*(keys if self._is_caller else reversed(keys)))
        if self._is_caller:
            return b""
        return b"".join(self._derive(token, b"proof of listener") if token else _NO_PROOF for token in fitting)

    def _token_of(self, proof: bytes, label: bytes) -> bytes:
        """Return the token from which ``proof`` was made, or b"" if this end lacks it."""
        return next((token for token in self._tokens if hmac.compare_digest(self._derive(token, label), proof)), b"")

    def _derive(self, token: bytes, label: bytes) -> bytes:
        return hmac.digest(token, label + b"\0" + self._greetings, "sha256")
