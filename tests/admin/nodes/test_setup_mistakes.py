"""Replicas that cannot sync and shared data files, in every command that reports them."""

from __future__ import annotations

from hashlib import sha256

import pytest

from tests.admin.decisions import (
    ANY,
    MEMBERS,
    Row,
    State,
    World,
    after_s,
    apart,
    durable,
    fails,
    follows,
    on,
    succeeds,
    table,
    unsynced,
    verbose_terminal,
)

SECRET = f"on #{sha256(b'secret').hexdigest()} ~* +@all"
OPEN = "on nopass ~* +@all"
EVERYONE = MEMBERS + "X"


def login(users: dict[str, str] | None, **settings: str) -> State:
    usual = {"masterauth": "", "masteruser": ""}
    return on(EVERYONE, users=users, settings=usual | {name.replace("_", "-"): text for name, text in settings.items()})


OBSTACLES = {
    "masterauth is not set": login({"default": SECRET}),
    "requires a password": login(None, requirepass="secret"),
    "masterauth is not the password of the user default": login({"default": SECRET}, masterauth="secret2"),
    "masterauth is not the password of the user sync": login(
        {"default": OPEN, "sync": SECRET}, masteruser="sync", masterauth="secret2"
    ),
    "its master has no password": login({"default": OPEN}, masterauth="secret"),
    "default user of its master is disabled": login({"default": "off nopass +@all"}, masteruser="sync"),
    "no enabled user sync": login({"default": SECRET}, masteruser="sync", masterauth="secret"),
    "may not run PSYNC": login({"default": f"{OPEN} -@dangerous"}),
    "tls-replication is not set": login(None, tls_replication="no", port="0"),
    "has no tls-port": login(None, tls_replication="yes", tls_port="0"),
}
WORKING = {
    "no password": login({"default": OPEN}, tls_replication="no", port="7000", tls_port="0"),
    "one password": login({"default": SECRET}, masterauth="secret"),
    "own user": login(
        {"default": "off", "sync": f"{SECRET} -@all +psync +replconf +ping"}, masteruser="sync", masterauth="secret"
    ),
    "user without password": login({"sync": OPEN}, masteruser="sync", masterauth="any"),
    "selector": login({"default": "on nopass -@all (+psync)"}),
    "hidden users": login(None, requirepass="old", masterauth="secret"),
    "hidden users without password": login(None, requirepass=""),
    "hidden settings": on(EVERYONE, users={"default": SECRET}),
    "shared users": login({"default": SECRET}, cluster_share_users="yes"),
    "users shared by cluster-members": login({"default": SECRET}, cluster_share_users="auto", cluster_members="a b"),
    "certificate": login({"default": SECRET, "node": "on +@all"}, tls_replication="yes", tls_auth_clients_user="CN"),
    "TLS": login(None, tls_replication="yes", port="0", tls_port="7000"),
}


def doctor(*states: State, contact: str = "A") -> tuple[int, str]:
    world = World(())
    world.apply([follows("E", "B"), follows("F", "C"), *states])
    return world.run(f"doctor {contact}"), world.output


@pytest.mark.ci
@pytest.mark.parametrize("cause", OBSTACLES)
def test_every_command_names_a_replica_that_cannot_sync_and_the_cause(cause: str) -> None:
    state, down_links = OBSTACLES[cause], unsynced(EVERYONE)
    for row in (
        fails("", "create A B C D E F --replicas 1 --yes", apart, state, says=["E cannot sync from A: ", cause]),
        fails("", "check A", state, down_links, says=["D cannot sync from A: ", cause], waits_s=0),
        fails("", "add-node X A --slave", state, says=["X cannot sync from B: ", cause]),
        fails("", "replicate E B", state, says=["E cannot sync from B: ", cause]),
    ):
        row.verify()
    status, output = doctor(state)
    assert status == 1 and "the replica D cannot reconnect to A: " in output and cause in output
    assert "secret" not in output


@pytest.mark.parametrize("name", WORKING)
def test_a_login_that_may_work_is_not_reported(name: str) -> None:
    succeeds("", "check A", WORKING[name], waits_s=0).verify()
    assert "the replica" not in doctor(WORKING[name])[1]


FORGOTTEN = OBSTACLES["masterauth is not set"]


@table(
    fails("fix cannot help", "check A", FORGOTTEN, verbose_terminal, says=["masterauth is not set", "doctor A"]),
    fails("password was set later", "check A", FORGOTTEN, says="masterauth is not set"),
    fails(
        "only the master shares users",
        "check A",
        FORGOTTEN,
        on("A", settings={"cluster-share-users": "yes"}),
        says="masterauth is not set",
    ),
    fails(
        "only the replica shares users",
        "check A",
        FORGOTTEN,
        on("D", settings={"cluster-share-users": "yes"}),
        says="masterauth is not set",
    ),
    fails(
        "no cluster-members",
        "check A",
        login({"default": SECRET}, cluster_share_users="auto"),
        says="masterauth is not set",
    ),
    fails(
        "certificates name users, but replication has no TLS",
        "check A",
        login({"default": SECRET}, tls_replication="no", tls_auth_clients_user="CN"),
        says="masterauth is not set",
    ),
    fails(
        "certificates name no users",
        "check A",
        login({"default": SECRET}, tls_replication="yes", tls_auth_clients_user="off"),
        says="masterauth is not set",
    ),
    succeeds("only the master lacks masterauth", "check A", FORGOTTEN, on("D", settings={"masterauth": "secret"})),
    fails("unknown cause", "check A", unsynced("D"), says="D cannot sync from A: it is not connected", waits_s=3),
    succeeds("promoted meanwhile", "check A", unsynced("D"), after_s(1, on("D", info={"role": "master"})), waits_s=1),
    succeeds(
        "replica connects in time",
        "check A",
        unsynced("D"),
        after_s(1, on("D", info={"master_sync_in_progress": 1})),
        waits_s=1,
    ),
    fails(
        "durable shard",
        "create A B C --replicas 2 --yes",
        apart,
        FORGOTTEN,
        unsynced("BC"),
        on("ABC", settings={"durable-writes": "no"}),
        says="masterauth is not set",
    ),
    fails(
        "nodes with durable-writes",
        "create A B C D E F --replicas 1 --yes",
        apart,
        FORGOTTEN,
        unsynced(MEMBERS),
        durable("A"),
        says="E cannot sync from A",
    ),
)
def test_masterauth(row: Row) -> None:
    row.verify()


UNSAVED = "has no configuration file"
PROTECTED = login({"default": SECRET}, masterauth="secret", requirepass="secret")
TWO_PASSWORDS = login({"default": f"{SECRET} #{sha256(b'new').hexdigest()}"}, masterauth="secret", requirepass="secret")


@table(
    fails(
        "requirepass alone", "config set A requirepass new", PROTECTED, says=["D could not sync", "masterauth (pass"]
    ),
    fails("first requirepass", "config set A requirepass new", login({"default": OPEN}), says="masterauth is not set"),
    fails("masterauth alone", "config set A masterauth new", PROTECTED, says="D could not sync from A"),
    succeeds("both", "config set A requirepass new masterauth new", PROTECTED, sends=ANY, says=UNSAVED),
    succeeds("second password", "config set A masterauth new", TWO_PASSWORDS, sends=ANY, says=UNSAVED),
    succeeds("repair", "config set A masterauth secret", login({"default": SECRET}), sends=ANY, says=UNSAVED),
    fails(
        "switchover", "switchover D", PROTECTED, on("A", settings={"masterauth": ""}), says="No failover was started"
    ),
    fails(
        "del-node of a replica's master",
        "del-node A E",
        PROTECTED,
        follows("F", "E"),
        on("F", settings={"masterauth": ""}),
        says="F cannot sync",
    ),
)
def test_step_that_reopens_a_link_is_refused_if_the_link_could_not_log_in(row: Row) -> None:
    row.verify()
