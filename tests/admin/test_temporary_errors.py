"""The CLI never takes an error such as CLUSTERDOWN or BUSY to mean that a node has none of what it was asked for."""

from __future__ import annotations

import contextlib
import io
import math
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import pytest

from cluster.admin import cli_context
from cluster.admin.connection import Argument, Connection, Credentials, ErrorReply, Reply
from cluster.admin.errors import Refused, ReplyError
from cluster.admin.inspection.check import check_cluster
from cluster.admin.inspection.doctor import examine
from cluster.admin.loading.key_router import KeyRouter
from cluster.admin.membership.additions import add_node
from cluster.admin.membership.data_checks import require_no_sole_writes
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.indexes import read_indexes
from cluster.admin.nodes.saving import save_changes
from cluster.admin.nodes.view import ClusterNode, ClusterView, load_view
from cluster.admin.slots import migration_checks
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.migration_jobs import jobs_of, read_open_migrations
from cluster.admin.slots.transfers import Transfers
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import person_at
from tests.admin.inspection.test_doctor import facts_of, healthy, texts
from tests.admin.membership.test_hand_over import NEW, OLD, run, six_nodes
from tests.admin.slots.test_atomic_migration import Scene
from tests.support.loading import saved, tool
from tests.support.servers import OurNode

DOWN = ErrorReply("CLUSTERDOWN This replica is not in sync with the master of a durable shard")
BUSY = ErrorReply("BUSY Redis is busy running a script.")
FORBIDDEN = ErrorReply("NOPERM this user has no permissions to run this command")
LOADING = ErrorReply("LOADING Valkey is loading the dataset in memory")
HIDDEN = ErrorReply("NOPERM User app has no permissions to run the 'cluster|getslotmigrations' command")
REDIS_6_NOPERM = ErrorReply("NOPERM this user has no permissions to run the 'cluster' command or its subcommand")
CREATE = [b"FT.CREATE", b"books", b"SCHEMA", b"t", b"TAG"]
LIBRARY = [b"library_name", b"own", b"library_code", b"code"]
ONE_LIBRARY = b"number_of_libraries:1\r\n"
Answer = Callable[..., None]


@pytest.fixture
def answer(monkeypatch: pytest.MonkeyPatch) -> Answer:
    """Provide a function that sets a node's reply to the commands with a certain beginning. The latest call wins."""

    def set_reply(node: ModelNode, start: str, reply: Reply, times: float = math.inf) -> None:
        usual = ModelNode.execute

        def execute(asked: ModelNode, command: Sequence[bytes]) -> Reply:
            nonlocal times
            if asked is node and times and b" ".join(command).startswith(start.encode()):
                times -= 1
                return reply
            return usual(asked, command)

        monkeypatch.setattr(ModelNode, "execute", execute)

    return set_reply


# hand-over


def with_index(answer: Answer) -> ModelCluster:
    cluster = six_nodes()
    for node in cluster.nodes[:6]:
        answer(node, "FT._DEFINITIONS", [CREATE])
    return cluster


@pytest.mark.slow
def test_a_hand_over_accepts_a_new_node_that_can_search_but_has_not_synced(answer: Answer) -> None:
    cluster = with_index(answer)
    answer(cluster.nodes[6], "FT.", DOWN)

    assert run(cluster, f"{OLD[0]}={NEW[0]}")[0]


def test_a_hand_over_refuses_a_new_node_with_the_search_of_redis(answer: Answer) -> None:
    cluster = with_index(answer)
    answer(cluster.nodes[6], "FT._LIST", [])

    with pytest.raises(Refused, match="would lack the search index books"):
        run(cluster, f"{OLD[0]}={NEW[0]}")


@pytest.mark.parametrize("is_linked", [True, False])
def test_the_master_tells_the_indexes_of_an_old_replica_that_has_not_synced(answer: Answer, is_linked: bool) -> None:
    cluster = with_index(answer)
    answer(cluster.nodes[3], "FT.", DOWN if is_linked else [])
    if not is_linked:
        answer(cluster.nodes[3], "INFO", b"cluster_enabled:1\r\nmaster_link_status:down\r\n")

    with pytest.raises(Refused, match="would lack the search index books"):
        run(cluster, f"{OLD[3]}={NEW[0]}")


@pytest.mark.slow
@pytest.mark.parametrize(("asked", "start"), [(0, "ACL LIST"), (0, "CONFIG GET *"), (6, "FUNCTION LIST")])
def test_a_hand_over_does_not_skip_a_comparison_with_a_busy_node(answer: Answer, asked: int, start: str) -> None:
    cluster = six_nodes()
    answer(cluster.nodes[asked], start, BUSY)

    with pytest.raises(ReplyError, match="BUSY"):
        run(cluster, f"{OLD[0]}={NEW[0]}")
    assert len(cluster.nodes[0].known) == 6


@pytest.mark.slow
def test_a_hand_over_between_nodes_that_can_search_needs_no_list_of_indexes(answer: Answer) -> None:
    """A durable master without a majority lists none, and the hand-over may be meant to replace its bad replica."""
    cluster = with_index(answer)
    answer(cluster.nodes[6], "FT._DEFINITIONS", [])
    for node in (cluster.nodes[0], cluster.nodes[3]):
        answer(node, "FT.", DOWN)

    assert run(cluster, f"{OLD[3]}={NEW[0]}")[0]


@pytest.mark.slow
@pytest.mark.parametrize("error", [BUSY, ErrorReply("ERR cannot load the code of FT._LIST")])
def test_only_allow_differences_passes_over_indexes_that_are_not_listed(answer: Answer, error: ErrorReply) -> None:
    cluster = six_nodes()
    answer(cluster.nodes[0], "FT.", error)
    with pytest.raises(Refused, match="may lack search indexes"):
        run(cluster, f"{OLD[0]}={NEW[0]}")

    assert run(cluster, f"{OLD[0]}={NEW[0]}", allow_differences=True)[0]


def with_vector_index(answer: Answer) -> ModelCluster:
    """Build a cluster with a vector index, and a new node that leaves it out as one without numpy does."""
    cluster = six_nodes()
    answer(cluster.nodes[0], "FT._DEFINITIONS", [[*CREATE, b"v", b"VECTOR"]])
    answer(cluster.nodes[6], "FT._DEFINITIONS", [])
    for node, count in ((cluster.nodes[0], 1), (cluster.nodes[6], 0)):
        info = node.do_info([]) + b"hashslot_version:0.5.0\r\n"
        answer(node, "INFO", info)
        answer(node, "INFO default search", info + b"search_number_of_indexes:%d\r\n" % count)
    return cluster


@pytest.mark.slow
def test_a_new_node_that_has_left_out_an_index_takes_over_only_with_allow_differences(answer: Answer) -> None:
    cluster = with_vector_index(answer)
    with pytest.raises(Refused, match="has synced, but lacks search indexes"):
        run(cluster, f"{OLD[0]}={NEW[0]}")
    assert cluster.nodes[0].slots and len(cluster.nodes[0].known) == 6

    assert run(cluster, f"{OLD[0]}={NEW[0]}", allow_differences=True)[0]


@pytest.mark.slow
def test_a_hand_over_waits_for_an_index_that_has_just_been_created(answer: Answer) -> None:
    cluster = with_vector_index(answer)
    info = cluster.nodes[6].do_info([])
    answer(cluster.nodes[6], "INFO default search", info + b"search_number_of_indexes:1\r\n")
    answer(cluster.nodes[6], "INFO default search", info + b"search_number_of_indexes:0\r\n", times=5)

    assert run(cluster, f"{OLD[0]}={NEW[0]}")[0]


def test_a_hand_over_names_the_libraries_that_a_master_without_functions_would_delete(answer: Answer) -> None:
    cluster = six_nodes()
    answer(cluster.nodes[0], "FUNCTION", ErrorReply("ERR unknown command `FUNCTION`"))
    answer(cluster.nodes[6], "FUNCTION LIST", [LIBRARY])

    with pytest.raises(Refused, match="would lose its library own"):
        run(cluster, f"{OLD[0]}={NEW[0]}")


def test_a_hand_over_refuses_a_new_node_with_libraries_that_it_may_not_list(answer: Answer) -> None:
    cluster = six_nodes()
    answer(cluster.nodes[6], "FUNCTION", FORBIDDEN)
    answer(cluster.nodes[6], "INFO memory", ONE_LIBRARY)

    with pytest.raises(Refused, match="may lose libraries"):
        run(cluster, f"{OLD[0]}={NEW[0]}")


# reshard, add-node and doctor


@pytest.mark.slow
def test_a_reshard_waits_for_the_libraries_of_its_source(answer: Answer) -> None:
    scene = Scene.make()
    scene.nodes[0].libraries[b"lib"] = b"lib code"
    answer(scene.nodes[0], "FUNCTION LIST", DOWN, times=5)

    assert scene.reshard()
    assert scene.nodes[1].libraries == {b"lib": b"lib code"}


@pytest.mark.slow
def test_no_slot_moves_while_the_source_does_not_tell_its_libraries(answer: Answer) -> None:
    scene = Scene.make()
    answer(scene.nodes[0], "FUNCTION LIST", DOWN)

    with pytest.raises(ReplyError, match="CLUSTERDOWN"):
        scene.reshard()
    assert scene.sent(b"MIGRATESLOTS") == 0


@pytest.mark.slow
@pytest.mark.parametrize("count", [0, 1])
def test_a_reshard_refuses_libraries_that_its_user_may_not_list(answer: Answer, count: int) -> None:
    scene = Scene.make()
    answer(scene.nodes[0], "FUNCTION", FORBIDDEN)
    answer(scene.nodes[0], "INFO memory", b"number_of_libraries:%d\r\n" % count)

    with pytest.raises(Refused, match="does not list its libraries") if count else contextlib.nullcontext():
        assert scene.reshard()


@pytest.mark.slow
def test_add_node_reports_the_users_of_a_busy_node(answer: Answer) -> None:
    cluster = healthy()
    new, context = cluster.add("10.0.0.9", 7000), person_at(cluster).context
    answer(new, "ACL LIST", BUSY)
    add_node(context, new.address, cluster.nodes[0].address, as_replica=False, master_name=None)

    assert context.console.has_left_out


def test_doctor_names_a_master_that_does_not_tell_its_indexes(answer: Answer) -> None:
    cluster = healthy()
    for node in cluster.nodes:
        answer(node, "FT.", DOWN if node is cluster.nodes[1] else [CREATE])

    assert texts(examine(facts_of(cluster))) == [f"WARNING: the indexes of 10.0.0.2:7000 are not compared: {DOWN}"]


# Atomic slot migrations that a node does not list


def test_a_reshard_does_not_go_key_by_key_because_a_master_was_busy(answer: Answer) -> None:
    scene = Scene.make()
    context = scene.person.context
    transfers = Transfers(context, load_view(context, scene.nodes[0].address), MigrationOptions())
    answer(scene.nodes[1], "CLUSTER GETSLOTMIGRATIONS", BUSY, times=1)

    with pytest.raises(ReplyError, match="BUSY"):
        transfers.routes({(scene.nodes[0].node_id, scene.nodes[1].node_id): [0]})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "is_healthy", "is_named"), [(LOADING, False, True), (HIDDEN, True, True), (REDIS_6_NOPERM, True, False)]
)
def test_check_and_doctor_name_a_master_that_does_not_list_its_migrations(
    answer: Answer, error: ErrorReply, is_healthy: bool, is_named: bool
) -> None:
    cluster = healthy()
    person = person_at(cluster)
    for node in (cluster.nodes[1], cluster.nodes[4]):
        answer(node, "CLUSTER GETSLOTMIGRATIONS", error)

    assert check_cluster(person.context, load_view(person.context, cluster.nodes[0].address)).is_healthy == is_healthy
    assert ("10.0.0.2:7000 does not list its atomic slot migrations" in person.seen + person.complaints) == is_named
    warning = f"WARNING: the atomic slot migrations of 10.0.0.2:7000 are not compared: {error}"
    assert texts(examine(facts_of(cluster))) == [warning] * is_named


# Single checks


def router_of(node: ClusterNode) -> KeyRouter:
    return KeyRouter(person_at(node.link.cluster).context, node.address, Credentials())


def find_expiring_field(_view: ClusterView, node: ClusterNode) -> object:
    return migration_checks._find(node, set(range(16384)), "hash", migration_checks._with_expiring_field)


def find_unknown_type(_view: ClusterView, node: ClusterNode) -> object:
    return migration_checks._key_of_unknown_type(node, {"redis_version": "8.8.0"}, set(range(16384)))


def single_router_of(node: ClusterNode) -> KeyRouter:
    router = router_of(node)
    router.is_cluster = False
    return router


CHECKS: list[tuple[str, Callable[[ClusterView, ClusterNode], object]]] = [
    ("FT._LIST", lambda _, node: read_indexes(node.link)),
    ("CONFIG GET aclfile", lambda _, node: save_changes(node.link, has_settings=False, has_users=True)),
    ("CLUSTER GETSLOTMIGRATIONS", lambda _, node: jobs_of([node])),
    ("CLUSTER GETSLOTMIGRATIONS", lambda view, _: read_open_migrations(view)),  # fix relies on it.
    ("CLUSTER INFO", require_no_sole_writes),
    ("CLUSTER INFO", lambda view, _: durable_shards.require_majorities(view)),
    ("CLUSTER INFO", lambda _, node: durable_shards.rules_of(node)),
    ("CLUSTER INFO", lambda _, node: durable_shards.require_eligible(node, node)),
    ("CLUSTER INFO", lambda _, node: durable_shards.wait_for_change(None, node, set(), set())),
    ("CLUSTER INFO", lambda _, node: durable_shards.check_key_by_key(node, "", "")),
    ("CLUSTER INFO", lambda _, node: router_of(node).stale_check._has_stepped_down(node.address)),
    ("PUBSUB", lambda _, node: single_router_of(node).stale_check.require_confirmation()),
    *((start, find_expiring_field) for start in ("SCAN", "HSCAN", "HPTTL")),
    *((start, find_unknown_type) for start in ("MODULE", "TYPE")),
]


def first_master(cluster: ModelCluster) -> tuple[ClusterView, ClusterNode]:
    view = load_view(person_at(cluster).context, cluster.nodes[0].address)
    return view, view.contact


@pytest.mark.parametrize(("start", "check"), CHECKS)
def test_a_busy_node_passes_no_check(answer: Answer, start: str, check: Callable[..., object]) -> None:
    cluster = healthy()
    view, node = first_master(cluster)
    answer(cluster.nodes[0], "SCAN", [b"0", [b"key"]])
    answer(cluster.nodes[0], "HSCAN", [b"0", [b"field", b"value"]])
    check(view, node)
    answer(cluster.nodes[0], start, BUSY)

    with pytest.raises(ReplyError, match="BUSY"):
        check(view, node)


@pytest.mark.slow
@pytest.mark.parametrize(("error", "is_safe"), [(BUSY, True), (LOADING, False)])
def test_a_restore_survives_a_master_that_is_busy_or_loading_after_the_writes(
    answer: Answer, error: ErrorReply, is_safe: bool
) -> None:
    cluster = healthy()
    _, node = first_master(cluster)
    router = router_of(node)
    answer(cluster.nodes[0], "INFO replication", b"role:master\r\n")  # Its replica is away.
    answer(cluster.nodes[0], "CLUSTER INFO", error, times=3)

    assert router._is_replicated(node.address, 0) == is_safe


def test_a_refused_wait_confirms_no_write(answer: Answer) -> None:
    cluster = healthy()
    _, node = first_master(cluster)
    answer(cluster.nodes[0], "WAIT", BUSY)

    assert not router_of(node)._wait_for_replicas(node.address, 1, 0)


@pytest.mark.parametrize("error", ["ERR unknown command 'FT._LIST'", "ERR cannot load the code of FT._LIST"])
def test_info_decides_about_a_node_that_cannot_list_its_indexes(answer: Answer, error: str) -> None:
    cluster = healthy()
    _, node = first_master(cluster)
    answer(cluster.nodes[0], "FT.", ErrorReply(error))
    answer(cluster.nodes[0], "INFO search", b"search_number_of_indexes:0\r\n")
    assert read_indexes(node.link) == {}

    answer(cluster.nodes[0], "INFO search", b"search_number_of_indexes:1\r\n")
    with pytest.raises(ReplyError, match=error):
        read_indexes(node.link)


# import and restore, with running nodes


@pytest.fixture(scope="module")
def running() -> Iterator[tuple[OurNode, OurNode]]:
    with OurNode() as source, OurNode() as target:
        yield source, target


@pytest.fixture
def nodes(running: tuple[OurNode, OurNode], monkeypatch: pytest.MonkeyPatch) -> tuple[OurNode, OurNode]:
    """Provide a node with an index, and an empty one. The CLI gives up after three retries."""
    monkeypatch.setattr(cli_context, "_RETRY_COUNT", 3, raising=False)
    for node in running:
        node.call("FLUSHALL")
    running[0].call(*CREATE)
    running[0].call("SET", "k", "v")
    return running


def refuse_index_lists(monkeypatch: pytest.MonkeyPatch, node: OurNode, times: float) -> None:
    usual = Connection.send

    def send(link: Connection, *command: Argument) -> None:
        nonlocal times
        if link.address.port == node.port and times and command[0] in ("FT._DEFINITIONS", "FT._LIST"):
            times -= 1
            command = ("EVAL", "return redis.error_reply(ARGV[1])", 0, str(DOWN))
        usual(link, *command)

    monkeypatch.setattr(Connection, "send", send)


@pytest.mark.slow
def test_an_import_waits_for_the_indexes(nodes: tuple[OurNode, OurNode], monkeypatch: pytest.MonkeyPatch) -> None:
    source, target = nodes
    refuse_index_lists(monkeypatch, source, 2)
    tool("import", target.address, "--from", source.address, "--copy")

    assert target.call("FT._LIST") == [b"books"]


@pytest.mark.slow
def test_an_import_reports_a_lasting_refusal(nodes: tuple[OurNode, OurNode], monkeypatch: pytest.MonkeyPatch) -> None:
    source, target = nodes
    refuse_index_lists(monkeypatch, source, math.inf)

    with pytest.raises(Refused, match="were skipped"):
        tool("import", target.address, "--from", source.address, "--copy", out=(out := io.StringIO()))
    assert f"index *: {source.address} answers: CLUSTERDOWN" in out.getvalue()


@pytest.mark.ci
def test_a_restore_deletes_nothing_before_it_knows_the_indexes(
    nodes: tuple[OurNode, OurNode], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    target, other = nodes
    other.call("SET", "restored", 1)
    words = ("restore", target.address, saved(other, tmp_path / "one.rdb"), "--replace", "--yes")
    refuse_index_lists(monkeypatch, target, 6)  # The first run asks four times.

    with pytest.raises(ReplyError, match="CLUSTERDOWN"):
        tool(*words)
    assert target.call("KEYS", "*") == [b"k"]
    tool(*words)
    assert (target.call("KEYS", "*"), target.call("FT._LIST")) == ([b"restored"], [b"books"])
