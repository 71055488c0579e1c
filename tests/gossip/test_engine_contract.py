"""The engine's promises to the adapter: the order of effects, the counters, the functions for DEBUG."""

from __future__ import annotations

import pytest

from cluster.gossip.effects import OpenLink, PublishLocal, SaveConfig, Send, StartReplication
from cluster.gossip.links import open_link
from cluster.gossip.nodes import ClusterHealth, NodeFlags
from cluster.gossip.wire.messages import EMPTY, Fail, Message, MessageFlags, MessageType, Module, Publish
from tests.support.engines import MY_ID, EngineHarness, logged, node_id, of_kind, receivers, sent, stranger, third


def test_new_config_epoch_is_fsynced_to_nodes_conf_before_any_message_is_sent() -> None:
    bench = EngineHarness(slots=[1], epoch=1)
    bench.peer("z", slots=[2], epoch=1)

    effects = bench.hear(bench.state.nodes[node_id("z")], MessageType.PING)  # Same epoch, greater id: I move on.

    kinds = [type(effect) for effect in effects]
    assert kinds.index(SaveConfig) < kinds.index(Send)
    assert SaveConfig(fsync=True) in effects


def test_batch_of_bus_messages_causes_one_save_of_nodes_conf() -> None:
    bench = EngineHarness(slots=[1], epoch=9)
    peers = [bench.peer(letter, epoch=index) for index, letter in enumerate("abc", 1)]

    for peer in peers:
        link = bench.engine.link_accepted(peer.ip, "10.0.0.9", bench.now_ms)
        bench.engine.on_message(link, bench.message(peer, MessageType.PING, config_epoch=9), bench.now_ms)
    effects = bench.do([])

    assert of_kind(effects, SaveConfig) == [SaveConfig(fsync=True)]
    assert len(sent(effects, MessageType.PONG)) == 3


def test_idle_cluster_engine_returns_no_effects() -> None:
    bench = EngineHarness()
    bench.do([])

    assert bench.engine.before_sleep(bench.now_ms) == []
    assert bench.engine.keep_alive(bench.now_ms + 10) == []


def test_replica_sends_the_slots_and_config_epoch_of_its_master_in_its_header() -> None:
    bench = EngineHarness(epoch=1)
    master = bench.peer("a", slots=third(0), epoch=7)
    bench.replicate(master)
    bench.data.offset = 1234

    (pong,) = sent(bench.hear(master, MessageType.PING), MessageType.PONG)

    header = pong.header
    assert (header.sender, header.master_id) == (MY_ID, master.node_id)
    assert (header.config_epoch, header.slots) == (7, bytes(master.slots))
    assert header.repl_offset == 1234
    assert header.flags == NodeFlags.SLAVE | NodeFlags.MYSELF | NodeFlags.EXTENSIONS_SUPPORTED


def test_master_sends_its_own_slots_config_epoch_and_ports_in_its_header() -> None:
    bench = EngineHarness(slots=[1, 2], epoch=3)
    bench.be_ok()

    (pong,) = sent(bench.hear(bench.peer("a", epoch=1), MessageType.PING), MessageType.PONG)

    header = pong.header
    assert (header.master_id, header.config_epoch, header.slots) == (None, 3, bytes(bench.myself.slots))
    assert (header.port, header.bus_port, header.second_port, header.my_ip) == (6379, 16379, 0, "")
    assert header.state == ClusterHealth.OK
    assert not header.mflags & (MessageFlags.PAUSED | MessageFlags.FORCEACK)


def test_tls_cluster_announces_both_the_tls_port_and_the_plaintext_port() -> None:
    bench = EngineHarness(tls_cluster=True, tls_port=7001, port=7000)

    (pong,) = sent(bench.hear(bench.peer("a"), MessageType.PING), MessageType.PONG)

    assert (pong.header.port, pong.header.second_port, pong.header.bus_port) == (7001, 7000, 17001)


def test_sent_and_received_bus_messages_are_counted_by_type() -> None:
    bench = EngineHarness()
    peers = [bench.peer(letter) for letter in "abc"]

    bench.engine.publish(b"c", b"m", False, bench.now_ms)
    bench.hear(peers[0], MessageType.PUBLISH, Publish(b"c", b"m"))
    bench.hear(stranger("x"), MessageType.PING)

    assert bench.state.statistics.messages_sent[MessageType.PUBLISH] == 3
    assert bench.state.statistics.messages_sent[MessageType.PONG] == 1
    assert bench.state.statistics.messages_received[MessageType.PUBLISH] == 1
    assert bench.state.statistics.messages_received[MessageType.PING] == 1


def test_publish_is_sent_to_all_nodes_except_those_in_handshake() -> None:
    bench = EngineHarness()
    a, b = bench.peer("a"), bench.peer("b")
    bench.do(bench.engine.operations.meet("10.0.0.1", 7000, None, bench.now_ms))
    assert len(of_kind(bench.tick(), OpenLink)) == 1

    bench.engine.publish(b"news", b"text", False, bench.now_ms)
    effects = bench.do([])

    assert receivers(effects, MessageType.PUBLISH) == {a, b}
    (send,) = of_kind(effects, Send)
    assert send.message.body == Publish(b"news", b"text")


def test_consecutive_publish_messages_share_a_header_until_the_receivers_or_the_type_change() -> None:
    bench = EngineHarness(slots=[1], epoch=1)
    first = bench.peer("r", of=bench.myself)
    for payload, is_sharded in ((b"1", False), (b"2", False), (b"3", True), (b"4", True)):
        bench.engine.publish(b"c", payload, is_sharded, bench.now_ms)
    bench.state.remove_replica(first)
    bench.engine.publish(b"c", b"for no other node", True, bench.now_ms)

    sends = of_kind(bench.do([]), Send)

    assert [(send.message.type, send.message.body, send.message.more) for send in sends] == [
        (MessageType.PUBLISH, Publish(b"c", b"1"), [Publish(b"c", b"2")]),
        (MessageType.PUBLISHSHARD, Publish(b"c", b"3"), [Publish(b"c", b"4")]),
    ]
    assert bench.state.statistics.messages_sent[MessageType.PUBLISH] == 2


def test_publish_reaches_a_link_opened_since_the_previous_publish() -> None:
    bench = EngineHarness()
    bench.peer("a")
    late = bench.peer("b", linked=False)
    bench.engine.publish(b"c", b"1", False, bench.now_ms)
    open_link(bench.engine.context, late)
    bench.engine.publish(b"c", b"2", False, bench.now_ms)

    assert [len(send.links) for send in of_kind(bench.do([]), Send)] == [1, 2]


def test_header_callbacks_of_extensions_run_for_ping_but_not_for_publish_or_publishshard() -> None:
    bench = EngineHarness()
    peer, seen = bench.peer("a"), []
    bench.engine.context.hooks.on_header.append(lambda _sender, header: seen.append(header.type))
    bench.hear(peer, MessageType.PUBLISH, Publish(b"c", b"m"))
    bench.hear(peer, MessageType.PUBLISHSHARD, Publish(b"c", b"m"))
    bench.hear(peer, MessageType.PING)

    assert seen == [MessageType.PING]


def test_each_publish_in_a_received_batch_is_delivered_and_counted() -> None:
    bench = EngineHarness()
    a, bodies = bench.peer("a"), [Publish(b"c", b"%d" % number) for number in range(3)]
    run = Message(bench.header(a, MessageType.PUBLISH), bodies[0], bodies[1:])

    assert bench.engine.on_message(bench.link_to(a), run, bench.now_ms) == [PublishLocal(tuple(bodies), False)]
    assert bench.state.statistics.messages_received[MessageType.PUBLISH] == 3


@pytest.mark.parametrize("i_am", ["master", "replica"])
def test_publishshard_is_sent_only_to_the_nodes_of_the_same_shard(i_am: str) -> None:
    bench = EngineHarness(slots=[1] if i_am == "master" else [], epoch=1)
    other = bench.peer("o", slots=[5], epoch=2)
    bench.peer("p", of=other)
    if i_am == "master":
        shard = {bench.peer("r", of=bench.myself), bench.peer("s", of=bench.myself)}
    else:
        master = bench.peer("a", slots=[1], epoch=1)
        bench.replicate(master)
        shard = {master, bench.peer("s", of=master)}

    bench.engine.publish(b"c", b"m", True, bench.now_ms)

    assert receivers(bench.do([]), MessageType.PUBLISHSHARD) == shard


@pytest.mark.parametrize("message_type", [MessageType.PUBLISH, MessageType.PUBLISHSHARD])
def test_publish_is_delivered_to_subscribers_only_if_its_sender_is_a_known_node(message_type: MessageType) -> None:
    bench = EngineHarness()
    a = bench.peer("a")

    assert of_kind(bench.hear(a, message_type, Publish(b"c", b"m")), PublishLocal) == [
        PublishLocal((Publish(b"c", b"m"),), message_type is MessageType.PUBLISHSHARD)
    ]
    assert of_kind(bench.hear(stranger("x"), message_type, Publish(b"c", b"m")), PublishLocal) == []


def test_module_bus_message_is_ignored() -> None:
    bench = EngineHarness()

    assert bench.hear(bench.peer("a"), MessageType.MODULE, Module(1, 2, b"payload")) == []


def test_debug_drop_cluster_packet_filter_drops_messages_of_the_given_type() -> None:
    bench = EngineHarness()
    a, b = bench.peer("a"), bench.peer("b")
    bench.state.dropped_message_type = MessageType.FAIL

    effects = bench.hear(a, MessageType.FAIL, Fail(b.node_id))

    assert logged(effects) == ["Dropping packet that matches debug drop filter"]
    assert not b.is_fail
    bench.state.dropped_message_type = -1
    bench.hear(a, MessageType.FAIL, Fail(b.node_id))
    assert b.is_fail


def test_message_with_the_receivers_own_node_id_changes_no_state() -> None:
    bench = EngineHarness(slots=[1], epoch=1)

    effects = bench.hear(
        bench.myself, MessageType.PING, current_epoch=9, config_epoch=9, slots=[], master_id=node_id("a")
    )
    bench.hear(bench.myself, MessageType.FAILOVER_AUTH_REQUEST, EMPTY, current_epoch=9)

    assert len(sent(effects, MessageType.PONG)) == 1
    assert (bench.state.current_epoch, bench.myself.config_epoch, bench.myself.slot_count) == (1, 1, 1)
    assert bench.myself.is_master
    assert bench.state.last_vote_epoch == 0


def test_nofailover_flag_follows_cluster_replica_no_failover() -> None:
    bench = EngineHarness(cluster_replica_no_failover=True)
    assert bench.myself.is_nofailover

    bench.settings.cluster_replica_no_failover = False
    effects = bench.do(bench.engine.on_settings_changed(bench.now_ms))

    assert not bench.myself.is_nofailover
    assert len(of_kind(effects, SaveConfig)) == 1


def test_loaded_keys_make_a_master_claim_unassigned_slots_and_mark_others_slots_as_importing() -> None:
    bench = EngineHarness(slots=[1], epoch=1)
    a = bench.peer("a", slots=[2, 3], epoch=2)
    bench.state.set_importing(3, a)
    bench.data.slots_with_keys = {1, 2, 3, 4}

    effects = bench.do(bench.engine.verify_config_with_data(bench.now_ms))

    assert bench.state.owners[4] is bench.myself
    assert bench.state.importing == {3: a, 2: a}
    assert logged(effects) == [
        "I have keys for slot 2, but the slot is assigned to another node. Setting it to importing state.",
        "I have keys for unassigned slot 4. Taking responsibility for it.",
    ]
    assert SaveConfig(fsync=True) in effects


@pytest.mark.parametrize(("slots_with_keys", "is_foreign"), [({1}, True), ({1, 2}, False), (set(), False)])
def test_restarted_replica_knows_that_it_lacks_its_shards_data_if_all_its_keys_belong_to_another_shard(
    slots_with_keys: set[int], is_foreign: bool
) -> None:
    """The replica changed its shard and restarted before the first synchronisation. It must not be elected."""
    bench = EngineHarness()
    bench.peer("a", slots=[1], epoch=1)
    bench.replicate(bench.peer("b", slots=[2, 3], epoch=2))
    bench.data.slots_with_keys = slots_with_keys
    bench.data.is_link_up = False

    bench.do(bench.engine.verify_config_with_data(bench.now_ms))

    assert bench.state.has_foreign_data is is_foreign


def test_restarted_replica_starts_replication_as_soon_as_its_data_is_loaded() -> None:
    """So ROLE and INFO never call it a master after a restart."""
    bench = EngineHarness()
    master = bench.peer("a", slots=[1], epoch=1)
    bench.replicate(master)
    bench.data.master_address = None

    effects = bench.do(bench.engine.verify_config_with_data(bench.now_ms))

    assert of_kind(effects, StartReplication) == [StartReplication(master.ip, master.port)]


def test_restarted_replica_does_not_claim_unassigned_slots_for_which_it_has_keys() -> None:
    bench = EngineHarness()
    bench.replicate(bench.peer("a", slots=[2], epoch=2))
    bench.data.slots_with_keys = {2, 4}

    assert bench.do(bench.engine.verify_config_with_data(bench.now_ms)) == []
