"""Each row of the table of passwords for peers, with a similar case in which it does not apply."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.base.settings import Settings
from cluster.node import logins
from cluster.node.logins import RULES, Peer, Purpose, auth_commands

REPLICATION, REQUEST, REFILL, MODULE_QUERY = Purpose
HOST, PORT = "10.0.0.2", 7000
SECRET = (b"AUTH", b"(node)", b"random")
MASTERAUTH = (b"AUTH", b"replication", b"of-master")
REQUIREPASS = (b"AUTH", b"of-clients")


def sent(purpose: Purpose, facts: str) -> list[tuple[bytes, ...]]:
    """Return what a node with requirepass sends to a member, if these facts hold."""
    has = set(facts.split())
    settings = Settings(requirepass="of-clients", masteruser="replication")
    settings.masterauth = "of-master" if "masterauth" in has else ""
    settings.bind = ["127.0.0.1", "-::1"] if "loopback" in has else ["127.0.0.1", "10.0.0.1"]
    settings.cluster_share_users = "yes" if "sharing" in has else "no"
    member = SimpleNamespace(node_id="a", ip=HOST, port=PORT + ("other-port" in has), second_port=0)
    users = SimpleNamespace(login_at=lambda host, port: SECRET[1:] if "peer-shares" in has else None)
    server = SimpleNamespace(
        settings=settings,
        cluster=None if "standalone" in has else SimpleNamespace(nodes={"a": member}),
        bus=SimpleNamespace(admission=SimpleNamespace(has_proved=lambda node_id: "proved" in has)),
        sharing=SimpleNamespace(users=users) if "sharing" in has else None,
    )
    user = SimpleNamespace(nopass="nopass" in has, accepts_password=lambda password: password.decode() in has)
    return auth_commands(server, purpose, Peer(HOST, PORT, "logged-in" in has, user))


ROWS = [
    # The purpose, the password, the facts with which it is sent, and similar ones with which it is not.
    (REPLICATION, SECRET, "sharing peer-shares masterauth", "sharing masterauth"),
    (REPLICATION, MASTERAUTH, "masterauth", "loopback proved logged-in"),
    (REQUEST, SECRET, "sharing peer-shares masterauth", "sharing proved"),
    (REQUEST, MASTERAUTH, "masterauth proved", "proved"),
    (REQUEST, REQUIREPASS, "loopback", "sharing logged-in"),
    (REQUEST, REQUIREPASS, "proved", "proved other-port"),
    (REFILL, MASTERAUTH, "masterauth sharing peer-shares", "logged-in"),
    (REFILL, REQUIREPASS, "standalone logged-in", "standalone loopback"),
    (REFILL, REQUIREPASS, "sharing", "standalone sharing"),
    (MODULE_QUERY, REQUIREPASS, "masterauth of-clients", "of-clients nopass"),
    (MODULE_QUERY, MASTERAUTH, "masterauth of-master", "masterauth loopback proved"),
]


@pytest.mark.parametrize(("purpose", "password", "with_it", "without_it"), ROWS)
def test_password_goes_to_a_peer_only_under_the_condition_of_its_row(purpose, password, with_it, without_it) -> None:
    assert sent(purpose, with_it) == [password]
    assert password not in sent(purpose, without_it)


@pytest.mark.parametrize("removed", range(len(RULES)))
def test_each_rule_is_needed_by_a_row_of_this_file(removed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(logins, "RULES", RULES[:removed] + RULES[removed + 1 :])
    assert any(sent(purpose, with_it) != [password] for purpose, password, with_it, _ in ROWS)


@pytest.mark.parametrize("purpose", Purpose)
def test_requirepass_goes_to_no_peer_about_which_nothing_is_known(purpose: Purpose) -> None:
    assert sent(purpose, "") == []


def test_module_query_tries_both_passwords_of_the_replicas_user() -> None:
    assert sent(MODULE_QUERY, "masterauth of-clients of-master") == [REQUIREPASS, MASTERAUTH]
