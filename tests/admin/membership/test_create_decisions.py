"""Every check, refusal and question of ``create``. tests/admin/decisions.py explains the rows."""

from __future__ import annotations

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply
from tests.admin.decisions import (
    ANY,
    HOSTS,
    IDS,
    K0,
    MEMBERS,
    NOPERM,
    Row,
    State,
    World,
    after,
    after_s,
    answers,
    apart,
    ctrl_c,
    down,
    durable,
    fails,
    follows,
    forgets,
    has,
    knows,
    marks,
    on,
    owns,
    recovers,
    succeeds,
    table,
    terminal,
    unsynced,
)

THREE, SIX, ONE_SHARD = "create A B C --yes", "create A B C D E F --replicas 1 --yes", "create A B C --replicas 2 --yes"
SLOTS_OF_THREE = "A ADDSLOTS 0-5460; B ADDSLOTS 5461-10922; C ADDSLOTS 10923-16383"
EPOCHS = "A SET-CONFIG-EPOCH 1; B SET-CONFIG-EPOCH 2; C SET-CONFIG-EPOCH 3"
FORMS_THREE = f"{SLOTS_OF_THREE}; {EPOCHS}; B MEET A; C MEET A"
FORMS_ONE_SHARD = f"A ADDSLOTS 0-16383; {EPOCHS}; B MEET A; C MEET A; C REPLICATE #A; B REPLICATE #A"
TOO_FEW = ["Invalid configuration", "at least 3 master", "not possible with"]
CAN_BE_DURABLE = on(MEMBERS, settings={"durable-writes": "no"})
NOT_SERVING = {"cluster_state": "fail"}


def plain_port(names: str, **settings: str) -> State:
    usual = {"cluster-plain-port": "6379", "cluster-plain-name": "main", "appendonly": "yes"}
    return on(
        names,
        info={"hashslot_plain_port": 6379},
        settings=usual | {name.replace("_", "-"): value for name, value in settings.items()},
    )


def on_hosts(digits: str) -> State:
    return lambda world: world.apply(
        announces(name, f"10.0.0.{digit}") for name, digit in zip(IDS, digits, strict=False)
    )


def announces(names: str, host: str) -> State:
    return on(names, settings={"cluster-announce-ip": host})


@table(
    fails("negative replicas", "create A B C --replicas=-1", apart, says="cannot be negative"),
    fails("no address", "create A B seven", apart, says="Invalid address format: seven"),
    fails("node is down", THREE, apart, down("C"), says="Could not connect to Redis at C"),
    fails(
        "no cluster mode",
        THREE,
        apart,
        on("B", cluster_enabled=False),
        says=["B is not configured as a cluster", "cluster-enabled yes"],
    ),
    fails(
        "sentinel",
        THREE,
        apart,
        on("B", cluster_enabled=False, info={"sentinel_masters": 1}),
        says=["B is not configured", "It is a Sentinel"],
    ),
    fails("plain port", THREE, apart, on("B", cluster_enabled=False), plain_port("B"), says="B is a plain port"),
    fails("INFO is refused", THREE, apart, answers("C", "INFO", NOPERM), says="Node C NOPERM"),
    fails("CLUSTER INFO is refused", THREE, apart, answers("C", "CLUSTER INFO", NOPERM), says="Node C NOPERM"),
    fails("garbled CLUSTER NODES", THREE, apart, answers("C", "CLUSTER NODES", b"?"), says="invalid CLUSTER NODES"),
    fails("keys", THREE, apart, has("C", K0), says="C is not empty"),
    fails("keys in database 1", THREE, apart, on("A", other_databases={1: {K0: b"v"}}), says="A is not empty"),
    fails("named twice", "create A B C A --yes", apart, says="A is the same node as A"),
    fails("knows an unnamed node", THREE, apart, knows("C", "X"), says=["C is not empty", "Add them: X"]),
    fails(
        "two nodes know each other and a slot",
        THREE,
        apart,
        knows("B", "C"),
        owns("C", [0], seen_by="B"),
        says="B is not empty",
    ),
    fails(
        "handshake with an unnamed node",
        THREE,
        apart,
        knows("A", "X"),
        marks("A", "X", "handshake"),
        says="A is not empty",
        waits_s=2,
    ),
    fails("two masters", "create A B --yes", apart, CAN_BE_DURABLE, says=[*TOO_FEW, "At least 3 nodes"]),
    fails(
        "two masters with a replica each",
        "create A B C D E --replicas 1",
        apart,
        CAN_BE_DURABLE,
        says=[*TOO_FEW, "At least 6 nodes"],
    ),
    fails(
        "one shard with a node that cannot be durable",
        ONE_SHARD,
        apart,
        on("AB", settings={"durable-writes": "no"}),
        says=[*TOO_FEW, "At least 9 nodes"],
    ),
    fails(
        "durable-writes is set, and the replicas cannot log in",
        "create A B C D E F --replicas 1 --yes",
        apart,
        durable("A"),
        on(MEMBERS, settings={"masterauth": "", "requirepass": "secret"}, users=None),
        unsynced(MEMBERS),
        says="cannot sync from A",
    ),
    fails("one shard without CONFIG", ONE_SHARD, apart, answers("ABC", "CONFIG", NOPERM), says=[*TOO_FEW, "At least"]),
    fails(
        "one shard with a node without plain port",
        ONE_SHARD,
        apart,
        plain_port("BC"),
        says="B has a plain port, and A has none",
    ),
    fails(
        "one shard with too few databases",
        ONE_SHARD,
        apart,
        plain_port("ABC", cluster_databases="16"),
        plain_port("C", cluster_databases="1"),
        says="A has 16 databases, and C has only 1",
    ),
    fails("answer no", "create A B C", apart, types=["no"], says=["Can I set", "Not accepted"]),
    fails("no answer", "create A B C", apart, says="No answer"),
)
def test_create_refuses_before_any_change(row: Row) -> None:
    row.verify()


@table(
    succeeds(
        "answer yes",
        "create A B C",
        apart,
        types=["yes"],
        sends=FORMS_THREE,
        says=["allocation on 3 nodes", "Master[2] -> Slots 10923 - 16383", "All 16384 slots covered"],
        never_says="durable",
        waits_s=0,
    ),
    succeeds(
        "next steps",
        THREE,
        apart,
        terminal,
        sends=FORMS_THREE,
        says=["The cluster is ready", "redis-cli -c -h 10.0.0.1 -p 7000"],
    ),
    succeeds(
        "replica without keys",
        THREE,
        apart,
        knows("A", "B"),
        follows("A", "B"),
        sends=f"A RESET SOFT; {FORMS_THREE}",
        says="(5461 slots) master\n",
    ),
    succeeds(
        "handshake that ends",
        THREE,
        apart,
        knows("A", "X"),
        marks("A", "X", "handshake"),
        after_s(1, forgets("A", "X")),
        sends=FORMS_THREE,
        waits_s=1,
    ),
    succeeds("epoch is set already", THREE, apart, on("B", epoch=7), sends=FORMS_THREE),
    succeeds("own bus port", THREE, apart, on("A", bus_port=9), sends=FORMS_THREE.replace("MEET A", "MEET A 9")),
    succeeds(
        "late start",
        THREE,
        apart,
        on("C", cluster_info=NOT_SERVING),
        after_s(9, recovers("C")),
        sends=FORMS_THREE,
        waits_s=9,
    ),
    succeeds(
        "extra replica",
        "create A B C D E F X --replicas 1 --yes",
        apart,
        sends=ANY,
        says=["Adding replica E to A", "Adding extra replicas...\nAdding replica"],
    ),
    succeeds(
        "one host",
        SIX,
        apart,
        announces(MEMBERS, HOSTS["A"]),
        sends=ANY,
        says=["Trying to optimize", "in the same host as their master"],
    ),
    succeeds(
        "two hosts",
        SIX,
        apart,
        announces("ABD", HOSTS["A"]),
        announces("CEF", HOSTS["C"]),
        sends=ANY,
        never_says="same host",
    ),
    succeeds(
        "durable shard",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        sends=f"{FORMS_ONE_SHARD}; A CONFIG SET durable-writes yes",
        says=["durable-writes will be on", "durable-shards.md", "Waiting for the members"],
    ),
    succeeds("durable already", ONE_SHARD, apart, durable("ABC"), sends=FORMS_ONE_SHARD),
    succeeds(
        "durable after the sync",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        answers("A", "CONFIG SET", ErrorReply("ERR a replica is not in sync")),
        after_s(9, recovers("A")),
        sends=ANY,
        waits_s=9,
    ),
    succeeds(
        "plain ports",
        ONE_SHARD,
        apart,
        durable("ABC"),
        plain_port("ABC"),
        terminal,
        sends=ANY,
        says=["10.0.0.1:6379 10.0.0.2:6379 10.0.0.3:6379", "'main'", "-h 10.0.0.1 -p 6379"],
        never_says="appendfsync",
    ),
    succeeds(
        "plain ports that differ",
        ONE_SHARD,
        apart,
        durable("ABC"),
        plain_port("ABC"),
        plain_port("B", cluster_plain_name="other"),
        sends=ANY,
        says=["differ in cluster-plain-name"],
    ),
    succeeds(
        "plain ports with three masters",
        THREE,
        apart,
        plain_port("A"),
        sends=ANY,
        says="they need one master, and there are 3",
    ),
    succeeds("replicas are swapped", SIX, apart, on_hosts("122332"), sends=ANY, says="Perfect anti-affinity"),
    succeeds(
        "two replicas of a master on one host",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        on_hosts("122"),
        sends=ANY,
        says="of the same master are in the same host",
    ),
    succeeds(
        "zones of one shard",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        on("A", zone="a"),
        on("BC", zone="b"),
        sends=ANY,
        says=["Zone a -> 1 nodes", "Zone b -> 2 nodes"],
    ),
    succeeds("four masters", "create A B C D --yes", apart, sends=ANY, says="Master[3] -> Slots 12288 - 16383"),
    succeeds(
        "two durable shards",
        "create A B C D E F --replicas 2 --yes",
        apart,
        CAN_BE_DURABLE,
        sends=ANY,
        says="Waiting for the members",
    ),
    succeeds(
        "four shards need no durable writes",
        "create A B C D E F X Y --replicas 1 --yes",
        apart,
        CAN_BE_DURABLE,
        sends=ANY,
        never_says="durable",
    ),
)
def test_create_forms_the_cluster(row: Row) -> None:
    row.verify()


@table(
    fails(
        "slots are refused",
        THREE,
        apart,
        owns("C", [16383], seen_by="C"),
        sends=SLOTS_OF_THREE,
        says=["already busy", "CLUSTER RESET"],
    ),
    fails(
        "MEET is refused",
        THREE,
        apart,
        answers("C", "CLUSTER MEET", NOPERM),
        sends=FORMS_THREE,
        says=["NOPERM", "CLUSTER RESET"],
    ),
    fails(
        "Ctrl-C",
        THREE,
        apart,
        after("A ADDSLOTS", ctrl_c),
        sends="A ADDSLOTS 0-5460",
        says=["Interrupted", "CLUSTER RESET"],
    ),
    fails(
        "owners never agree",
        THREE,
        apart,
        on("C", ignores_gossip=True),
        sends=FORMS_THREE,
        says=["did not join within 61 seconds", "bus ports", "CLUSTER RESET"],
        waits_s=62,
    ),
    fails(
        "node never serves",
        THREE,
        apart,
        on("C", cluster_info=NOT_SERVING),
        sends=FORMS_THREE,
        says="not all nodes are serving",
        waits_s=15,
    ),
    fails(
        "node dies at the end",
        THREE,
        apart,
        on("A", cluster_info=NOT_SERVING),
        after_s(1, down("C")),
        sends=FORMS_THREE,
        says=["Lost the connection to Redis at C", "not all nodes are serving"],
        waits_s=1,
    ),
    fails(
        "final check fails",
        THREE,
        apart,
        after("C MEET", on("A", migrating={0: "B"})),
        sends=FORMS_THREE,
        says="The following slots are open",
    ),
    fails(
        "final check fails and a node does not serve",
        THREE,
        apart,
        on("C", cluster_info=NOT_SERVING),
        after("C MEET", on("A", migrating={0: "B"})),
        sends=FORMS_THREE,
        says="slots are open",
    ),
    fails(
        "unknown node is down",
        THREE,
        apart,
        after("C MEET", knows("A", "X"), follows("X", "A"), down("X")),
        sends=FORMS_THREE,
        says="Left out: node X",
    ),
    fails(
        "replica changes its master",
        SIX,
        apart,
        after("E REPLICATE", follows("E", "B")),
        sends=ANY,
        says="E is no longer a replica of A",
    ),
    fails(
        "durable-writes is refused",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        answers("A", "CONFIG SET", NOPERM),
        sends=ANY,
        says="NOPERM",
        waits_s=0,
    ),
    fails(
        "replicas never sync",
        ONE_SHARD,
        apart,
        CAN_BE_DURABLE,
        answers("A", "CONFIG SET", ErrorReply("ERR a replica is not in sync")),
        sends=ANY,
        says="not in sync",
        waits_s=60,
    ),
    fails(
        "durable shard lacks a member",
        ONE_SHARD,
        apart,
        durable("AB"),
        durable("C"),
        sends=FORMS_ONE_SHARD,
        says="lacks replicas",
        waits_s=60,
    ),
    fails(
        "durable shard has no majority",
        ONE_SHARD,
        apart,
        durable("ABC", state="fail"),
        on("A", cluster_info=NOT_SERVING),
        sends=ANY,
        says="lacks replicas",
    ),
    fails(
        "durable master without replicas",
        THREE,
        apart,
        durable("A"),
        sends=FORMS_THREE,
        says="lacks replicas",
        waits_s=0,
    ),
    fails(
        "name without an IP address",
        "create nowhere:7000 B C --yes",
        apart,
        lambda world: world.cluster.tunnels.update({Address("nowhere", 7000): world.nodes["A"]}),
        sends=ANY,
        says="Invalid IP address or hostname specified: nowhere",
    ),
)
def test_create_fails_after_a_change(row: Row) -> None:
    row.verify()


def test_create_compares_host_names_by_their_ip_address(host_names: dict[str, list[str]]) -> None:
    def one_machine(world: World) -> None:
        for port, name in enumerate(MEMBERS, start=7000):
            host_names[f"name{port}"] = [HOSTS["A"]]
            world.nodes[name].address = Address(HOSTS["A"], port)
            world.cluster.tunnels[Address(f"name{port}", port)] = world.nodes[name]

    line = "create --replicas 1 --yes " + " ".join(f"name{port}:{port}" for port in range(7000, 7006))
    succeeds("", line, apart, one_machine, sends=ANY, says="in the same host as their master").verify()
