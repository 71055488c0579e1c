"""Mutual challenge-response authentication of a bus link with a token, which is never sent.

A token is the ``cluster-token``, or a key of member_keys.py.

1. The caller, which has connected, sends its greeting: MAGIC, whether it admits links without a token, and a fresh
   nonce.
2. The listener sends its greeting.
3. The caller sends two proofs, one for each of its tokens. Zeros stand for no token.
4. The listener answers each proof that fits one of its tokens with a proof of its own, and the others with zeros.
   Proofs and keys are an HMAC-SHA-256 of a label and both greetings, with the token as its key. The first token of the
   caller that both ends have gives the keys for the records (message_auth.py).

The listener sends nothing that depends on a token until the caller has proven that token. Every purpose and direction
has its own label, so no proof can be reflected or used as a key.

If both nonces begin with EXTENDED, which means nothing to release 0.8, the handshake differs in three ways. The proofs
are preceded by their number, so there can be more than two. A token that its sender only remembers has another label,
so both ends learn which tokens are current at both. And the keys for the records depend on all proven tokens, so that
the holder of a former token cannot take over a link that has also proved a current one.

A server without a token closes the link after step 1, because a greeting is not a valid bus packet.
"""

from __future__ import annotations

import enum
import hmac
from collections.abc import Sequence
from typing import Final

from cluster.base.settings import NO_TOKEN, TOKENS_MAX
from cluster.gossip.transport.message_auth import MAC_BYTES, MessageAuthenticator

MAGIC: Final = b"HStok1"
NONCE_BYTES: Final = 32
TOKEN_REQUIRED: Final = MAGIC + b"!"
"""The beginning of a greeting if its sender admits no link without a token."""
_TOKEN_OPTIONAL: Final = MAGIC + b"?"
TOKEN_REQUIRED_REPLY: Final = TOKEN_REQUIRED + bytes(NONCE_BYTES)
"""The answer to a caller that has sent a packet instead of a greeting."""
GREETING_BYTES: Final = len(TOKEN_REQUIRED_REPLY)
PROOFS_BYTES: Final = TOKENS_MAX * MAC_BYTES
EXTENDED: Final = b"HSkeys2\0"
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
        self.is_extended = False
        self.admits_none = NO_TOKEN in tokens
        self.greeting = (_TOKEN_OPTIONAL if self.admits_none else TOKEN_REQUIRED) + EXTENDED + nonce[len(EXTENDED) :]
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
            if len(self.rest) >= HEAD_BYTES and not self.rest.startswith((TOKEN_REQUIRED, _TOKEN_OPTIONAL)):
                self.outcome = Outcome.NO_GREETING
                return b""
            if len(self.rest) < GREETING_BYTES:
                return b""
            answer = self._greeted(self._take(GREETING_BYTES))
        start, count = (1, int.from_bytes(self.rest[:1])) if self.is_extended else (0, TOKENS_MAX)
        if len(self.rest) >= start + count * MAC_BYTES:
            self._take(start)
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
        self.is_extended = theirs.startswith(EXTENDED, len(TOKEN_REQUIRED))
        if not self.is_extended:
            del self._tokens[TOKENS_MAX:]
        return self._proofs(self._tokens, b"proof of caller") if self._is_caller else self.greeting

    def _proofs(self, tokens: Sequence[bytes], label: bytes) -> bytes:
        """Return the message with a proof for each token, and zeros for each empty one."""
        former = label + _FORMER if self.is_extended else label
        proofs = b"".join(
            self._derive(token, label if token in self._current else former) if token else _NO_PROOF for token in tokens
        )
        return bytes([len(tokens)]) + proofs if self.is_extended else proofs.ljust(PROOFS_BYTES, b"\0")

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
            secret = b" ".join(proven) if self.is_extended else proven[0]
            keys = [self._derive(secret, b"key of " + end) for end in (b"caller", b"listener")]
            sending, receiving = keys if self._is_caller else reversed(keys)
            self.authenticator = MessageAuthenticator(sending, receiving, signs_digests=self.is_extended)
        return b"" if self._is_caller else self._proofs(fitting, b"proof of listener")

    def _derive(self, token: bytes, label: bytes) -> bytes:
        return hmac.digest(token, label + b"\0" + self._greetings, "sha256")
