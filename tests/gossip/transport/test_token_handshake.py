"""The proof of the cluster token, the records after it, and the log of refusals."""

from __future__ import annotations

import hmac
import os
from hashlib import blake2s, sha256

import pytest

from cluster.base.errors import BusError
from cluster.base.settings import NO_TOKEN
from cluster.gossip.transport.auth_failures import LINES_MAX, LOG_PERIOD_MS, OTHER_TOKEN, RECENT_MS, AuthFailures
from cluster.gossip.transport.message_auth import RECORD_BYTES_MAX, Digests, MessageAuthenticator
from cluster.gossip.transport.token_handshake import NONCE_BYTES, TOKEN_REQUIRED, Handshake, Outcome

A, B, C = b"a" * 16, b"b" * 16, b"c" * 16


def end(*tokens: bytes, is_caller: bool) -> Handshake:
    return Handshake(tokens, os.urandom(NONCE_BYTES), is_caller=is_caller)


def shake(caller: Handshake, listener: Handshake) -> list[bytes]:
    """Pass the four steps byte by byte, and return them."""
    steps = [caller.greeting]
    for receiver in (listener, caller, listener, caller):
        steps.append(b"".join(receiver.feed(bytes([byte])) for byte in steps[-1]))
    return steps[:4]


def authenticators() -> tuple[MessageAuthenticator, MessageAuthenticator]:
    caller, listener = end(A, is_caller=True), end(A, is_caller=False)
    shake(caller, listener)
    assert caller.authenticator is not None
    assert listener.authenticator is not None
    return caller.authenticator, listener.authenticator


@pytest.mark.parametrize(
    ("mine", "theirs"),
    [([A], [A]), ([A], [B]), ([B, A], [A]), ([A], [B, A]), ([A, B], [B, A]), ([A, B], [C]), ([A, NO_TOKEN], [A])]
    + [([A, NO_TOKEN], [other, NO_TOKEN]) for other in (A, B)],
)
def test_cluster_token_handshake_succeeds_only_with_a_shared_token_and_never_sends_it(
    mine: list[bytes], theirs: list[bytes]
) -> None:
    caller, listener = end(*mine, is_caller=True), end(*theirs, is_caller=False)
    sent = b"".join(shake(caller, listener))
    shared = set(mine) & set(theirs)

    assert set(caller.shared) == set(listener.shared) == shared
    assert caller.outcome is listener.outcome is (Outcome.PROVEN if shared - {NO_TOKEN} else Outcome.OTHER_TOKEN)
    assert not any(token in sent for token in (A, B, C))
    if caller.authenticator and listener.authenticator:
        assert listener.authenticator.unwrap(caller.authenticator.wrap(b"ping")) == b"ping"
        assert caller.authenticator.unwrap(listener.authenticator.wrap(b"pong")) == b"pong"


def test_cluster_token_handshake_reveals_nothing_derived_from_the_token_to_a_peer_without_it() -> None:
    listener = end(A, is_caller=False)
    steps = shake(end(B, is_caller=True), listener)

    assert steps[1] + steps[3] == listener.greeting + b"\1" + bytes(32)


def test_handshake_tells_both_ends_which_of_many_keys_are_current_at_both() -> None:
    others = [bytes([number]) * 16 for number in range(40)]
    caller = Handshake([*others, A, B], os.urandom(NONCE_BYTES), is_caller=True, former=[C])
    listener = Handshake([C, B], os.urandom(NONCE_BYTES), is_caller=False, former=[A])

    shake(caller, listener)

    assert caller.shared == listener.shared == [A, B, C]
    assert caller.agreed == listener.agreed == [B]


def test_holder_of_a_former_key_cannot_sign_on_a_link_that_has_proved_a_current_one() -> None:
    caller, listener = end(A, B, is_caller=True), end(A, B, is_caller=False)
    steps = shake(caller, listener)
    eavesdropper = Handshake([A], caller.greeting[-NONCE_BYTES:], is_caller=True)
    eavesdropper.feed(steps[1] + steps[3])
    assert eavesdropper.authenticator is not None and listener.authenticator is not None

    with pytest.raises(BusError):
        listener.authenticator.unwrap(eavesdropper.authenticator.wrap(b"ping"))


@pytest.mark.parametrize("is_caller", [False, True])
def test_handshake_and_records_keep_the_format_of_release_0_9(is_caller: bool) -> None:
    mine, theirs = end(A, B, is_caller=is_caller), b"HStok1!HSkeys2\0" + bytes(range(24))
    greetings = mine.greeting + theirs if is_caller else theirs + mine.greeting
    me, peer = (b"caller", b"listener") if is_caller else (b"listener", b"caller")

    def derived(token: bytes, label: bytes) -> bytes:
        return hmac.digest(token, label + b"\0" + greetings, "sha256")

    def proofs_of(role: bytes) -> bytes:
        return b"\2" + derived(A, b"proof of " + role) + derived(B, b"proof of " + role)

    sent = mine.feed(theirs + proofs_of(peer))

    assert mine.greeting.startswith(b"HStok1!HSkeys2\0") and sent.removeprefix(mine.greeting) == proofs_of(me)
    assert mine.authenticator is not None
    code = blake2s(bytes(8) + sha256(b"ping").digest(), key=derived(A + b" " + B, b"key of " + me)).digest()
    assert mine.authenticator.wrap_head(memoryview(b"ping"), {}) == b"\0\0\0\4ping" + code


@pytest.mark.parametrize("is_caller", [False, True])
def test_greeting_of_another_version_counts_as_no_greeting(is_caller: bool) -> None:
    mine = end(A, is_caller=is_caller)

    assert mine.feed(TOKEN_REQUIRED + bytes(NONCE_BYTES)) == b""
    assert mine.outcome is Outcome.NO_GREETING


def test_broadcast_is_hashed_once_for_all_links() -> None:
    data = memoryview(os.urandom(RECORD_BYTES_MAX + 1))
    digests: Digests = {}

    for mine, theirs in (authenticators(), authenticators()):
        assert theirs.unwrap(mine.wrap_head(data, digests) + mine.wrap_head(data[RECORD_BYTES_MAX:], digests)) == data

    assert len(digests) == 2


def test_replayed_cluster_token_handshake_is_rejected() -> None:
    steps = shake(end(A, is_caller=True), end(A, is_caller=False))
    caller, listener = end(A, is_caller=True), end(A, is_caller=False)
    listener.feed(steps[0] + steps[2])
    caller.feed(steps[1] + steps[3])

    assert caller.outcome is listener.outcome is Outcome.OTHER_TOKEN


def test_cluster_token_handshake_fails_if_the_peer_only_echoes_the_nodes_own_messages() -> None:
    caller = end(A, is_caller=True)
    caller.feed(caller.feed(caller.greeting))

    assert (caller.outcome, caller.authenticator) == (Outcome.OTHER_TOKEN, None)


@pytest.mark.parametrize("fault", ["repeated", "reordered", "reflected", "changed", "of another link"])
def test_cluster_token_link_rejects_data_that_is_replayed_reordered_echoed_or_altered(fault: str) -> None:
    mine, theirs = authenticators()
    first, second = mine.wrap(b"one"), mine.wrap(b"two")
    stream = {
        "repeated": first + first,
        "reordered": second + first,
        "reflected": theirs.wrap(b"one"),
        "changed": first.replace(b"one", b"won"),
        "of another link": authenticators()[0].wrap(b"one"),
    }[fault]

    with pytest.raises(BusError):
        theirs.unwrap(stream)


def test_cluster_token_link_delivers_no_bytes_of_a_signed_chunk_until_all_of_it_has_arrived() -> None:
    mine, theirs = authenticators()
    record = mine.wrap(b"one")

    assert [theirs.unwrap(record[:-1]), theirs.unwrap(record[-1:] + mine.wrap(b"two"))] == [b"", b"onetwo"]


def test_cluster_token_refusals_are_all_counted_but_their_log_lines_are_rate_limited() -> None:
    refusals = AuthFailures()
    assert list(refusals.info_lines([NO_TOKEN], 1)) == []
    assert [len(refusals.note("10.0.0.1", 17000, OTHER_TOKEN, 1)) for _ in range(3)] == [1, 0, 0]
    assert sum(len(refusals.note(f"10.0.1.{host}", None, OTHER_TOKEN, 1)) for host in range(50)) == LINES_MAX - 1
    lines = ["cluster_token:required", "cluster_token_refusals:53", "cluster_token_refused_by:10.0.0.1/17000"]
    assert list(refusals.info_lines([A], 1)) == lines
    assert list(refusals.info_lines([A], 1 + RECENT_MS))[-1] == "cluster_token_refused_by:"
    assert refusals.note("10.0.0.1", 17000, OTHER_TOKEN, 1 + LOG_PERIOD_MS)


def test_refusal_that_keeps_occurring_is_logged_once() -> None:
    refusals = AuthFailures()

    assert sum(len(refusals.note("10.0.0.1", None, OTHER_TOKEN, ms)) for ms in range(1, 5 * LOG_PERIOD_MS, 1000)) == 1
