"""A master whose Sentinels name an address that the CLI cannot reach, as behind a port forward."""

from __future__ import annotations

import io
import re
from collections.abc import Mapping

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Argument, Credentials, ErrorReply, Reply
from cluster.admin.console import Console
from cluster.admin.errors import CannotConnect, Refused
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.loading.stale_masters import StaleMasterCheck

FORWARD = Address("forward.invalid", 16379)
OTHER = Address("other.invalid", 6379)
CLIENTS = b"id=4 addr=10.0.0.9:4000 laddr=10.0.0.1:6379 fd=8\nid=5 addr=[fd00::9]:4000 laddr=[fd00::1]:6379 fd=9\n"


@attrs.define
class FakeLink:
    """A connection with the replies for each beginning of a command. It refuses other commands."""

    address: Address
    replies: Mapping[str, list[Reply]]
    pending: list[Reply] = attrs.field(factory=list)

    def send(self, *command: Argument) -> None:
        line = " ".join(map(str, command))
        found = (replies for start, replies in self.replies.items() if line.startswith(start))
        self.pending += next(found, [ErrorReply("NOPERM")])

    def receive(self, timeout_s: float = 0) -> Reply:
        return self.pending.pop(0)

    def close(self) -> None:
        pass


def check_of(
    named: str, clients: Reply = CLIENTS, forbidden: str = "-", channels: int = 1, **announced: bytes
) -> StaleMasterCheck:
    """Return the check of a target whose Sentinels name ``host,port``."""
    replies: dict[str, list[Reply]] = {
        "INFO": [b"run_id:1\r\ntcp_port:6379\r\npubsub_channels:%d" % channels],
        "PUBSUB NUMSUB": [[b"hello", 1]],
        "SUBSCRIBE": [[b"subscribe"], [b"message", b"hello", f"10.0.0.9,26379,id,1,main,{named},1".encode()]],
        "CLIENT LIST": [clients],
    }
    replies = {start: reply for start, reply in replies.items() if not re.search(forbidden, start)}
    for name, value in announced.items():
        replies[f"CONFIG GET replica-announce-{name}"] = [[f"replica-announce-{name}".encode(), value]]

    def open_link(address: Address, credentials: Credentials) -> FakeLink:
        assert (credentials.password is None) is (address != FORWARD), "only the target gets the password"
        if address not in (FORWARD, OTHER):
            raise CannotConnect(address, "No route to host")
        return FakeLink(address, replies if address == FORWARD else {"INFO": [b"run_id:2"]})

    out = io.StringIO()
    context = Context(Console(out, out, io.StringIO(), False, has_colours=False, progress_stream=None))
    context.open_link = open_link
    return KeyRouter(context, FORWARD, Credentials("secret")).stale_check


def confirm(named: str, clients: Reply = CLIENTS, **announced: bytes) -> None:
    check_of(named, clients, "-", 1, **announced).require_confirmation()


def test_replica_that_was_listed_twice_is_named_when_one_of_its_links_ends() -> None:
    check, link = check_of("10.0.0.1,6379"), "ip=10.0.0.2,port=6379,state=online"
    check.note(FORWARD, {"slave0": link, "slave1": link})

    assert check.reason_to_wait(FORWARD, {"slave0": link}, 1).endswith("may replace its master: 10.0.0.2:6379")


@pytest.mark.parametrize("named", ["10.0.0.1,6379", "fd00::1,6379"])
def test_the_target_is_known_by_the_address_at_which_its_sentinels_are_connected(named: str) -> None:
    confirm(named)


def test_the_target_is_known_by_the_address_that_it_announces() -> None:
    confirm("pod.invalid,6379", ip=b"pod.invalid", port=b"0")
    confirm("pod.invalid,7000", ip=b"pod.invalid", port=b"7000")


@pytest.mark.parametrize(
    ("named", "clients"),
    [("10.0.0.2,6379", CLIENTS), ("10.0.0.1,6380", CLIENTS), ("10.0.0.1,6379", ErrorReply("NOPERM"))],
)
def test_an_unknown_address_that_does_not_answer_proves_no_failover(named: str, clients: Reply) -> None:
    with pytest.raises(Refused, match=r"unclear whether that is the target.*No route to host"):
        confirm(named, clients)


def test_another_server_at_the_named_address_has_replaced_the_target() -> None:
    with pytest.raises(Refused, match="That server may lack the keys"):
        confirm("other.invalid,6379")


@pytest.mark.parametrize("forbidden", ["SUBSCRIBE", "SUB"])
def test_a_target_whose_sentinels_the_user_may_not_hear_is_refused(forbidden: str) -> None:
    with pytest.raises(Refused, match="none has confirmed"):
        check_of("10.0.0.1,6379", forbidden=forbidden).require_confirmation()


def test_a_target_without_subscribers_needs_no_permission_for_pubsub() -> None:
    check_of("10.0.0.2,6379", forbidden="SUB", channels=0).require_confirmation()
