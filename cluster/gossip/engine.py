"""The gossip engine: the steps for each message, for the tick every 100 ms, and before the node sleeps.

Role        Membership, failure detection and the spreading of slot configuration. The steps call the rules of the
            sibling modules. Failover adds its own rules through the context's handlers and hooks.
Invariants  No message raises an exception, whatever it contains. A message that claims to be from this node changes
            nothing. Messages with an epoch of 2**63 or more are ignored, so that epochs always fit into 64 bits.
New nodes   For YOUNG_VIEW_MS after a node was added, the random ping goes out with every tick instead of once a second.
            A node that becomes a replica sends a PONG to all nodes at once (outgoing.broadcast_pong). So every node
            knows the new nodes and replicas within tenths of a second, and so do clients that ask any node.
            Redis leaves both to the ping of each second.
Large       A tick looks only at the nodes that are not settled, and at those of which no node has had a PONG lately.
clusters    So its cost does not grow with the number of nodes. The random ping goes by turns: in each round all nodes
            ping the one that is the same number of places behind them in the order of ids. So every node answers once a
            round, and by pong_table.py the others know that a few rounds later. With targets that each node chooses
            for itself, some would wait for several seconds, and then all nodes would ping them at once.
Source      Redis 7.0.15, clusterProcessPacket(), clusterCron(), clusterBeforeSleep().
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from typing import Final

from cluster.gossip import (
    crashes,
    extensions,
    failure_detector,
    health,
    links,
    membership,
    open_slots,
    outgoing,
    risks,
    silence,
    slot_config,
    succession,
)
from cluster.gossip.effects import Effect, LogLevel, PublishLocal, SaveConfig, StartReplication
from cluster.gossip.engine_context import SAVE, SAVE_FSYNC, SAVE_UPDATE, Context
from cluster.gossip.messages import (
    PROTOCOL_VERSION,
    Fail,
    Gossip,
    Header,
    Message,
    MessageFlags,
    MessageType,
    Publish,
    Update,
)
from cluster.gossip.nodes import ClusterHealth, Condition, Link, Node, NodeFlags
from cluster.gossip.pong_table import FUTURE_TOLERANCE_MS
from cluster.gossip.state import FOREVER_MS, NOTHING_TO_DO, Backup, Todo
from cluster.housekeeping import attempt
from cluster.slots.ranges import is_node_id

HANDSHAKE_TIMEOUT_MS_MIN: Final = 1000
LATE_TICK_MS_MIN: Final = 300
"""Ticks are 100 ms apart. If one comes so long after the last, this process was blocked."""
RANDOM_PING_MS: Final = 1000
TICK_MS: Final = 100
EARLY_MS: Final = 50
"""Ticks are not exact to the millisecond. Work that is due so soon after a tick is done with it."""
TICKS_PER_TIMEOUT: Final = 4
"""The least number of ticks in a node timeout, so that the engine does not take its own rest for a stall."""
EARLY_PING_SHARE: Final = 16
"""Pings go out by this part of a node timeout before they are due. With many nodes, one is due all the time. So a tick
sends all pings of the next moment, and the next tick can come later."""
RETRY_SHARE: Final = 4
RETRY_MS_MAX: Final = 1000
"""After a failed attempt to connect, the next one waits for a quarter of the time since the node fell silent, and for
RETRY_MS_MAX at most. Redis tries with every tick, so each node of a large cluster would call a dead one ten times a
second. A node that returns sends a PING, and gets a connection at once."""
MEMBER_RETRY_MS_MAX: Final = 200
"""The same limit for the members of this node's durable shard, whose writes may wait for the link."""
REPORTS_PER_TIMEOUT: Final = 8
"""A suspicion that no majority has confirmed is reported to further masters, so often in a node timeout."""
RANDOM_PING_CANDIDATES: Final = 5
YOUNG_VIEW_MS: Final = 3000
"""For so long after a node was added, the random ping goes out with every tick, so that a cluster forms sooner."""
EPOCH_LIMIT: Final = 1 << 63

_URGENT: Final = int(NodeFlags.HANDSHAKE | NodeFlags.PFAIL)
_NOT_SAVED: Final = ~(SAVE_UPDATE | SAVE_FSYNC)
# Bare numbers, because an operation of NodeFlags calls Python code.
_IS_DURABLE: Final = int(Condition.IS_DURABLE)
_NOFAILOVER: Final = int(NodeFlags.NOFAILOVER)
_NOT_JUDGED: Final = int(NodeFlags.MYSELF | NodeFlags.HANDSHAKE)


class GossipEngine:
    """The steps of gossip for one node. They collect effects in the Context; ``before_sleep`` returns them."""

    def __init__(self, ctx: Context) -> None:
        self.ctx = ctx
        self._random_ping_ms = ctx.now_ms
        """The time of the next random ping in a small cluster."""
        self._round = 0
        """The number of the last round in which this node sent its ping in a large cluster."""
        self._started_ms = ctx.now_ms
        self._newest_node_ms = 0
        self._next_report_ms = 0
        """The time at which suspicions are reported to the next group of masters; 0: all of them have the reports."""
        self._report_group = 0
        self._unix_offset_ms = ctx.state.unix_offset_ms
        self.announced_ip = ""
        ctx.handlers.update(
            {
                MessageType.PING: self._on_ping,
                MessageType.MEET: self._on_ping,
                MessageType.PONG: self._on_gossip,
                MessageType.FAIL: self._on_fail,
                MessageType.PUBLISH: self._on_publish,
                MessageType.PUBLISHSHARD: self._on_publish,
                MessageType.UPDATE: self._on_update,
                # This server has no modules that could take the message.
                MessageType.MODULE: lambda _link, _sender, _message: None,
            }
        )
        for node in ctx.state.nodes.values():
            ctx.state.watch(node)
        clock = ctx.state.health_clock
        clock.started_ms = clock.last_tick_ms = clock.last_alive_ms = ctx.now_ms
        if len(ctx.state.nodes) > 1:
            health.doubt_saved_state(ctx)
        self.refresh_myself()

    # -- messages -----------------------------------------------------------------------------------

    def on_message(self, link: Link, message: Message) -> None:
        """Process one message. Messages of a link that was closed meanwhile are ignored."""
        ctx, header = self.ctx, message.header
        if not link.is_open:
            return
        ctx.state.messages_received[header.type] += 1 + len(message.more)
        if header.version != PROTOCOL_VERSION:
            return
        if header.type == ctx.state.dropped_message_type:
            ctx.log(LogLevel.WARNING, "Dropping packet that matches debug drop filter")
            if ctx.state.closes_link_on_drop:
                links.close_link(ctx, link)
            return
        if max(header.current_epoch, header.config_epoch) >= EPOCH_LIMIT:
            ctx.log(LogLevel.WARNING, f"Ignoring a message of {header.sender!r} with an impossible epoch")
            return
        sender = self._identify(link, header)
        if sender is not None:
            sender.data_received_ms = ctx.now_ms
            if sender.refused_since_ms:
                crashes.note_sign_of_life(ctx, sender)
            if not sender.in_handshake and not sender.is_myself:
                self._note_header(sender, header)
        handler = ctx.handlers.get(header.type)
        if handler is not None:
            handler(link, sender, message)

    def _identify(self, link: Link, header: Header) -> Node | None:
        """Return the sender if it is known here. An inbound link is assigned to the first known sender that uses it."""
        if link.node is not None and link.node.node_id == header.sender:
            return link.node
        sender = self.ctx.state.find(header.sender)
        if sender is not None and link.node is None and link.inbound:
            links.adopt_inbound(self.ctx, sender, link)
        return sender

    def _note_header(self, sender: Node, header: Header) -> None:
        """Store the epochs and the replication offset of a known sender, which every message carries."""
        ctx, state = self.ctx, self.ctx.state
        if header.current_epoch > state.current_epoch:
            state.current_epoch = header.current_epoch
            ctx.todo(SAVE_FSYNC)  # Redis saves it with the next change. Here no epoch is sent before it is on disk.
        if header.config_epoch > sender.config_epoch:
            sender.config_epoch = header.config_epoch
            if sender.is_master or header.master_id is None:
                ctx.todo(SAVE_FSYNC)  # A replica names the epoch of its master, which nodes.conf has already.
        sender.members = header.members
        sender.health = header.state
        sender.has_no_data = MessageFlags.NO_DATA in header.mflags
        sender.is_stopping = MessageFlags.STOPPING in header.mflags
        if sender.is_stopping:
            crashes.withdraw_report(ctx, sender)  # A refusal can arrive before the news of a stop.
        sender.risk, sender.condition, sender.lender = header.risk, header.condition, header.lender
        if sender is state.myself.master:
            crashes.note_offset(ctx, sender, header.repl_offset)
        sender.repl_offset = header.repl_offset
        sender.repl_offset_ms = ctx.now_ms
        for hook in ctx.hooks.on_header:
            hook(sender, header)

    def _on_ping(self, link: Link, sender: Node | None, message: Message) -> None:
        """Answer a PING or MEET with a PONG, also to an unknown sender. A MEET also starts a handshake with it."""
        ctx, header = self.ctx, message.header
        assert isinstance(message.body, Gossip)
        is_meet = header.type is MessageType.MEET
        self._learn_my_address(link, is_meet=is_meet)
        if sender is None and is_meet:
            ip = membership.sender_address(link, header)
            if ip:
                membership.start_handshake(
                    ctx, ip, header.port, header.bus_port, with_meet=False, plain_port=header.plain_port
                )
                ctx.todo(SAVE)
            membership.process_gossip(ctx, None, message.body)
        outgoing.send_ping(ctx, link, MessageType.PONG, about=membership.reached_elsewhere(ctx, message.body))
        self._on_gossip(link, sender, message)
        if sender is not None and sender.link is None and sender.connecting_ms and sender.ip:
            links.open_link(ctx, sender)  # It has returned, and the next attempt can be a second away.

    def _learn_my_address(self, link: Link, *, is_meet: bool) -> None:
        """Store the local address at which a MEET arrived as this node's address.

        While the node has no address, a PING serves as well. ``cluster-announce-ip`` overrides both.
        """
        ctx, myself = self.ctx, self.ctx.state.myself
        if ctx.settings.cluster_announce_ip or not link.local_ip or link.local_ip == myself.ip:
            return
        if is_meet or not myself.ip:
            myself.ip = link.local_ip
            ctx.state.routing_version += 1
            ctx.log(LogLevel.WARNING, f"IP address for this node updated to {myself.ip}")
            ctx.todo(SAVE)

    def _on_gossip(self, link: Link, sender: Node | None, message: Message) -> None:
        """Process what the sender of a PING, PONG or MEET reports of itself and of other nodes."""
        ctx, header, body = self.ctx, message.header, message.body
        assert isinstance(body, Gossip)
        asked_ms = 0
        if not link.inbound:
            sender = self._check_peer(link, sender, header)
            if sender is None:
                return
            if header.type is MessageType.PONG:
                sender.pong_received_ms = ctx.now_ms
                asked_ms, sender.ping_sent_ms = sender.ping_sent_ms, 0
                ctx.state.pongs.note(sender.node_id, ctx.state.to_unix_ms(ctx.now_ms))
                sender.answered_link_created_ms = link.created_ms
                failure_detector.clear_suspicion(ctx, sender)
        if sender is None or sender.is_myself:
            return
        if sender.is_nofailover != (int.__and__(header.flags, _NOFAILOVER) != 0):
            sender.set_flag(NodeFlags.NOFAILOVER, not sender.is_nofailover)
        if header.type is MessageType.PING and membership.update_address(ctx, sender, link, header):
            ctx.todo(SAVE_UPDATE)
        self._take_config(link, sender, header)
        if ctx.state.importing and ctx.state.not_claimed:
            open_slots.take_released_slots(ctx, sender, asked_ms)
        membership.process_gossip(ctx, sender, body)
        if body.pong_times is not None and header.members == ctx.state.pongs.members.digest:
            ctx.state.pongs.merge(body.pong_times, ctx.state.to_unix_ms(ctx.now_ms))
        extensions.process(ctx, sender, header, body)
        if sender.former_master is not None:
            succession.follow(ctx, sender, body.shard_id)
        if sender is ctx.state.possible_successor:
            succession.follow_unless_foreign(ctx, sender, body.shard_id)

    def _check_peer(self, link: Link, sender: Node | None, header: Header) -> Node | None:
        """Return the node that answered on an outbound link, or None if it is not the one that was expected.

        Completes the handshake if there was one.
        """
        ctx, peer = self.ctx, link.node
        if peer is None or peer is sender:
            return peer
        if not peer.in_handshake:
            if ctx.logs_debug:
                ctx.log(
                    LogLevel.DEBUG,
                    f"PONG contains mismatching sender ID. About node {peer.node_id} "
                    f"added {ctx.now_ms - peer.created_ms} ms ago, having flags {int(peer.flags)}",
                )
            membership.lose_address(ctx, peer)
            links.close_link(ctx, link)
            ctx.todo(SAVE)
            return None
        if sender is not None:
            ctx.log(
                LogLevel.VERBOSE,
                f"Handshake: we already know node {ctx.named(sender)}, updating the address if needed.",
            )
            if not sender.is_myself and membership.update_address(ctx, sender, link, header):
                ctx.todo(SAVE_UPDATE)
        if sender is not None or not is_node_id(header.sender):
            membership.delete_node(ctx, peer)
            return None
        if ctx.logs_debug:
            ctx.log(LogLevel.DEBUG, f"Handshake with node {header.sender} completed.")
        ctx.state.rename_node(peer, header.sender)
        peer.flags = (peer.flags & ~(NodeFlags.HANDSHAKE | NodeFlags.MEET)) | membership.role_of(header.flags)
        ctx.todo(SAVE)
        # Redis ignores the rest of this message and waits for the next one. The peer is known now, so use it at once.
        self._note_header(peer, header)
        return peer

    def _take_config(self, link: Link, sender: Node, header: Header) -> None:
        """Update the sender's role, then its slots (only masters claim slots), then call the hooks of failover.

        Two nodes have two links, and a message can overtake an earlier one on the other link. An epoch that is smaller
        than the sender's shows that, unless this link has brought the sender's epoch already.
        """
        ctx = self.ctx
        if header.config_epoch < sender.config_epoch:
            slot_config.remind_of_epoch(ctx, sender, header)
        link.config_epoch = max(link.config_epoch, header.config_epoch)
        if link.config_epoch < sender.config_epoch or slot_config.names_former_successor(ctx, sender, header):
            slot_config.correct_stale_claims(ctx, sender, header.config_epoch, header.slots)
            links.renew_if_behind(ctx, sender)
            return
        sender.durable_claims = header.slots if int.__and__(header.condition, _IS_DURABLE) else b""
        slot_config.learn_role(ctx, sender, header)
        master = sender.shard_master
        if master is sender and ctx.state.not_claimed:
            slot_config.note_claims(ctx, sender, header.config_epoch, header.slots)
        if master is not None and master.slots != header.slots:
            if sender.is_master:
                slot_config.apply_claims(ctx, sender, header.config_epoch, header.slots)
            slot_config.correct_stale_claims(ctx, sender, header.config_epoch, header.slots)
        for hook in ctx.hooks.on_config:
            hook(sender, header)

    def _on_fail(self, _link: Link, sender: Node | None, message: Message) -> None:
        ctx = self.ctx
        assert isinstance(message.body, Fail)
        about = message.body.node_id
        if sender is None:
            text = f"Ignoring FAIL message from unknown node {message.header.sender} about {about}"
            ctx.log(LogLevel.NOTICE, text)
            return
        failing = ctx.state.find(about)
        if failing is not None and not failing.is_fail and not failing.is_myself:
            ctx.log(LogLevel.NOTICE, f"FAIL message received from {ctx.named(sender)} about {ctx.named(failing)}")
            failure_detector.set_fail(ctx, failing)

    def _on_publish(self, _link: Link, sender: Node | None, message: Message) -> None:
        assert isinstance(message.body, Publish)
        if sender is not None:
            is_sharded = message.header.type is MessageType.PUBLISHSHARD
            self.ctx.emit(PublishLocal((message.body, *message.more), is_sharded))

    def _on_update(self, _link: Link, sender: Node | None, message: Message) -> None:
        """Update one master's slots: a peer noticed that this node's slot table is older than its own."""
        ctx, update = self.ctx, message.body
        assert isinstance(update, Update)
        owner = ctx.state.find(update.node_id)
        if sender is None or owner is None or not owner.config_epoch < update.config_epoch < EPOCH_LIMIT:
            return
        if owner.is_myself:
            slot_config.recall_epoch(ctx, update.config_epoch, update.slots)
            return
        slot_config.apply_reported_claims(ctx, owner, update.config_epoch, update.slots)

    # -- links --------------------------------------------------------------------------------------

    def link_failed(self, link: Link, reason: str, *, is_refused: bool) -> None:
        """Forget a link whose peer cannot be reached. Refusals can show that the peer has crashed."""
        ctx, node = self.ctx, link.node
        links.connect_failed(ctx, link, reason)
        if is_refused and node is not None:
            if crashes.note_refusal(ctx, node):
                if ctx.state.pfail_nodes > 1 and outgoing.has_pong_table(ctx.state):
                    # Many nodes can crash together, and each report names them all. The next tick sends one report.
                    self._report_group, self._next_report_ms = 0, ctx.now_ms
                else:
                    self._report_suspicions(is_new=True)
            health.stop_if_refused(ctx)

    # -- time ---------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Do the periodic work; called every 100 ms."""
        ctx, state = self.ctx, self.ctx.state
        self.refresh_myself()
        if state.has_unsaved_news:
            ctx.todo(SAVE)
        health.keep_alive(ctx)
        late_ms = ctx.now_ms - state.health_clock.last_tick_ms
        state.health_clock.last_tick_ms = ctx.now_ms
        if late_ms > max(ctx.node_timeout_ms // 2, LATE_TICK_MS_MIN):
            failure_detector.forgive_own_lateness(ctx)
        if abs(state.unix_offset_ms - self._unix_offset_ms) > FUTURE_TOLERANCE_MS:
            self._unix_offset_ms = state.unix_offset_ms
            state.pongs.clear()
        has_new_suspect = silence.review(ctx, late_ms)
        state.pfail_nodes = 0
        nodes = self._nodes_to_see_to()
        for node in nodes:
            attempt(ctx.report_exception, self._tend_links, node)
        self._ping_in_turn()
        for node in nodes:
            if attempt(ctx.report_exception, self._ping_or_suspect, node):
                has_new_suspect = True
        for node in nodes:
            if node.is_settled:
                state.watched.pop(node, None)
        self._report_suspicions(is_new=has_new_suspect)
        crashes.report_for_replicas(ctx)
        for step in (self.start_replication, *ctx.hooks.on_tick):
            attempt(ctx.report_exception, step)
        if has_new_suspect or state.health is ClusterHealth.FAIL:
            health.update_health(ctx)

    def next_tick_ms(self) -> int:
        """Return the time up to which ticks have nothing to do but the random ping, if no input changes that.

        That is the present time while anything is wrong or new in the cluster: the ticks are due as usual then.
        """
        ctx, state = self.ctx, self.ctx.state
        if (
            state.health is ClusterHealth.FAIL
            or state.todo
            or state.has_unsaved_news
            or state.manual.end_ms
            or state.rules.needs_quick_links
            or state.probed
            or any(node.risk == risks.UNKNOWN for node in state.myself.replicas)
            or ctx.settings.cluster_link_sendbuf_limit
            or self._has_young_view()
            or (state.myself.is_replica and not ctx.facts.is_replicating())
        ):
            return ctx.now_ms
        master = state.myself.master
        if master is not None and master.is_suspected:
            return ctx.now_ms
        next_ms = ctx.now_ms + ctx.node_timeout_ms // TICKS_PER_TIMEOUT
        if outgoing.has_pong_table(state):
            next_ms = min(next_ms, (self._round + 1) * self._round_ms - state.unix_offset_ms + TICK_MS)
        for node in state.watched:
            next_ms = min(next_ms, self._next_look_ms(node))
        for node in self._silent_nodes(next_ms - ctx.node_timeout_ms // 2):
            if not node.ping_sent_ms:
                next_ms = min(next_ms, self._last_pong_ms(node) + ctx.node_timeout_ms // 2)
        return next_ms

    def _next_look_ms(self, node: Node) -> int:
        """Return the time at which a tick has work for a node that is not settled."""
        timeout_ms = self.ctx.node_timeout_ms
        if int.__and__(node.flags, _URGENT) or (node.is_fail and not failure_detector.is_down(self.ctx, node)):
            return self.ctx.now_ms
        if node.is_myself:
            return FOREVER_MS
        silent_since_ms = max(node.ping_sent_ms, node.data_received_ms)
        if not node.has_address and node.ping_sent_ms:
            next_ms = FOREVER_MS
        elif node.link is None:
            next_ms = self._next_attempt_ms(node)
        elif node.ping_sent_ms:
            next_ms = max(silent_since_ms + timeout_ms // 2, node.link.created_ms + timeout_ms)
        else:
            return self._last_pong_ms(node) + timeout_ms // 2
        return next_ms if node.is_suspected else min(next_ms, silent_since_ms + timeout_ms)

    def _next_attempt_ms(self, node: Node) -> int:
        """Return the time of the next attempt to connect to a node without a link."""
        if not node.connecting_ms or not node.ping_sent_ms:
            return node.connecting_ms
        if node.connecting_ms < node.refused_since_ms + self.ctx.settings.cluster_crash_timeout:
            return node.connecting_ms  # Each tick tries, until it is clear whether the node has crashed.
        longest_ms = MEMBER_RETRY_MS_MAX if node.node_id in self.ctx.state.durable_members else RETRY_MS_MAX
        return node.connecting_ms + min((node.connecting_ms - node.ping_sent_ms) // RETRY_SHARE, longest_ms)

    def _has_young_view(self) -> bool:
        """Return whether a node was added a moment ago. Nodes in nodes.conf do not count, because all know them."""
        return self._newest_node_ms > self._started_ms and self.ctx.age_ms(self._newest_node_ms) < YOUNG_VIEW_MS

    def _nodes_to_see_to(self) -> list[Node]:
        """Return the nodes that this tick must check."""
        ctx, state = self.ctx, self.ctx.state
        if ctx.settings.cluster_link_sendbuf_limit or state.manual.end_ms:
            return list(state.nodes.values())
        nodes = state.watched.copy()
        nodes.update(dict.fromkeys(self._silent_nodes(ctx.now_ms - self._ping_age_ms)))
        return list(nodes)

    @property
    def _ping_age_ms(self) -> int:
        """The age of a node's last PONG at which it gets a PING."""
        age_ms = self.ctx.node_timeout_ms // 2 - self.ctx.node_timeout_ms // EARLY_PING_SHARE
        interval_ms = self.ctx.settings.cluster_ping_interval
        return min(age_ms, max(interval_ms, RANDOM_PING_MS)) if interval_ms else age_ms

    def _silent_nodes(self, since_ms: int) -> Iterator[Node]:
        """Yield the other nodes from which the table has no PONG since this time. Gossip entries may tell of one."""
        state = self.ctx.state
        for node_id in state.pongs.silent_since(state.to_unix_ms(since_ms)):
            node = state.nodes[node_id]
            if node is not state.myself:
                yield node

    def _last_pong_ms(self, node: Node) -> int:
        """Return the time of the last PONG of ``node`` that counts: its own ones, if a peer reports it as failing."""
        return node.pong_received_ms if node.fail_reports else self.ctx.state.last_pong_ms(node)

    def _tend_links(self, node: Node) -> None:
        """Close links with too large a send buffer, end a handshake that timed out, and connect if there is no link."""
        ctx = self.ctx
        self._newest_node_ms = max(self._newest_node_ms, node.created_ms)
        self._close_if_over_limit(node.link)
        self._close_if_over_limit(node.inbound_link)
        if node.is_myself:
            return
        ctx.state.pfail_nodes += node.is_pfail
        failure_detector.clear_if_serving(ctx, node)
        if node.fail_reports:
            failure_detector.count_failure_reports(ctx, node)  # This removes those that are too old.
        if node.in_handshake and ctx.now_ms - node.created_ms > max(ctx.node_timeout_ms, HANDSHAKE_TIMEOUT_MS_MIN):
            membership.delete_node(ctx, node)
        elif not node.ip or not node.has_address:
            node.ping_sent_ms = node.ping_sent_ms or ctx.now_ms  # It cannot be reached, so it is judged as silent.
        elif node.link is None and ctx.now_ms >= self._next_attempt_ms(node):
            links.open_link(ctx, node)

    def _close_if_over_limit(self, link: Link | None) -> None:
        limit_bytes = self.ctx.settings.cluster_link_sendbuf_limit
        if link is None or not limit_bytes or link.send_buffer_allocated_bytes <= limit_bytes:
            return
        direction = "from" if link.inbound else "to"
        node_id = link.node.node_id if link.node is not None else ""
        self.ctx.log(
            LogLevel.WARNING,
            f"Freeing cluster link({direction} node {node_id}, used memory: {link.send_buffer_allocated_bytes}) "
            "due to exceeding send buffer memory limit.",
        )
        links.close_link(self.ctx, link)
        self.ctx.state.links_over_buffer_limit += 1

    def _ping_in_turn(self) -> None:
        """Ping a node once a second, in a large cluster once a round, and after a node was added with every tick."""
        ctx, state = self.ctx, self.ctx.state
        if not outgoing.has_pong_table(state):
            is_due = ctx.now_ms + EARLY_MS >= self._random_ping_ms
            if is_due:
                self._random_ping_ms = ctx.now_ms + RANDOM_PING_MS
            if is_due or self._has_young_view():
                self._ping_random_node()
            return
        number = state.to_unix_ms(ctx.now_ms) // self._round_ms
        if number != self._round:
            self._round = number
            ids = state.pongs.members.ids
            places = 1 + zlib.crc32(b"%d" % number) % (len(ids) - 1)
            node = state.nodes[ids[(state.pongs.members.positions[state.myself.node_id] + places) % len(ids)]]
            if node.link is not None and not node.ping_sent_ms:
                outgoing.send_ping(ctx, node.link, MessageType.PING)
                return
        elif not self._has_young_view():
            return
        self._ping_random_node()

    @property
    def _round_ms(self) -> int:
        """The length of a round. A PONG is known to all nodes after log3(nodes) + 3 rounds, before a PING is due."""
        rounds = len(self.ctx.state.nodes).bit_length() * 5 // 8 + 3
        return max(min(self._ping_age_ms // rounds, RANDOM_PING_MS), 1)

    def _ping_random_node(self) -> None:
        """Ping the node with the oldest PONG among a few random ones."""
        ctx = self.ctx
        nodes = list(ctx.state.nodes.values())
        quietest: Node | None = None
        quietest_ms = 0
        for node in ctx.rng.sample(nodes, min(len(nodes), RANDOM_PING_CANDIDATES)):
            if node.link is None or node.ping_sent_ms or node.is_myself or node.in_handshake:
                continue
            pong_ms = ctx.state.last_pong_ms(node)
            if quietest is None or pong_ms < quietest_ms:
                quietest, quietest_ms = node, pong_ms
        if quietest is not None and quietest.link is not None:
            outgoing.send_ping(ctx, quietest.link, MessageType.PING)

    def _ping_or_suspect(self, node: Node) -> bool:
        """Ping a node at least twice per node timeout, and suspect it if it does not answer.

        Return True if it has just become PFAIL.
        """
        ctx, state = self.ctx, self.ctx.state
        if int.__and__(node.flags, _NOT_JUDGED):
            return False
        timeout_ms = ctx.node_timeout_ms
        link = node.link
        silent_ms = ctx.age_ms(node.ping_sent_ms)
        if not node.is_suspected:  # Only a PONG clears that. After a power failure, a peer may use just the other link.
            silent_ms = min(silent_ms, ctx.age_ms(node.data_received_ms))
        if (
            link is not None
            and node.ping_sent_ms
            and ctx.now_ms - link.created_ms > timeout_ms
            and silent_ms > timeout_ms // 2
        ):
            # Perhaps only the connection is broken. There is time to try a new one before the peer is suspected.
            links.close_link(ctx, link)
            link = None
        if link is not None and not node.ping_sent_ms and ctx.age_ms(self._last_pong_ms(node)) > self._ping_age_ms:
            outgoing.send_ping(ctx, link, MessageType.PING)
        elif link is not None and state.manual.replica is node and state.manual.end_ms and state.myself.is_master:
            # The replica waits for the offset at which this master paused, so send it with every tick.
            outgoing.send_ping(ctx, link, MessageType.PING)
        elif node.ping_sent_ms:
            return failure_detector.suspect_if_silent(ctx, node)
        return False

    def _report_suspicions(self, *, is_new: bool) -> None:
        """Report PFAIL nodes to other masters: at once if one is new, and to further ones while there is no majority.

        Redis reports them with the next pings that are due.
        """
        ctx, state = self.ctx, self.ctx.state
        if not state.myself.is_master or not state.myself.slot_count:
            return
        if is_new:
            self._report_group = 0
        elif not self._next_report_ms or ctx.now_ms < self._next_report_ms or not state.pfail_nodes:
            return
        has_more = outgoing.report_suspicions(ctx, self._report_group)
        self._report_group += 1
        self._next_report_ms = ctx.now_ms + ctx.node_timeout_ms // REPORTS_PER_TIMEOUT if has_more else 0

    def start_replication(self) -> None:
        """Start replication on a replica where it is off: it has just started, or has just got to know its master."""
        ctx, myself = self.ctx, self.ctx.state.myself
        master = myself.master if ctx.state.backup is Backup.NONE else None
        if myself.is_replica and master is not None and not ctx.facts.is_replicating():
            if master.has_address or ctx.settings.cluster_members:  # Only then can it replace an emptied master.
                ctx.emit(StartReplication(master.ip, master.port))

    def before_sleep(self) -> list[Effect]:
        """Do the work that inputs left in ``todo``, then return all effects: local ones, the save, bus effects."""
        ctx, state = self.ctx, self.ctx.state
        if state.has_foreign_data:
            ctx.has_foreign_data()  # The end of a synchronisation is saved at once.
        if not state.todo and not ctx.bus_effects and not ctx.local_effects:
            return []
        todo, state.todo = state.todo, NOTHING_TO_DO
        for hook in ctx.hooks.on_todo:
            hook(todo)
        todo |= state.todo
        if Todo.UPDATE_STATE in todo:
            health.update_health(ctx)
        if Todo.ANNOUNCE in todo:
            outgoing.broadcast_pong(ctx)
        # Other work that the hooks added waits for the next call. Saves do not, because the hooks' messages leave now.
        state.todo &= _NOT_SAVED
        effects: list[Effect] = [*ctx.take_local()]
        if Todo.SAVE_CONFIG in todo:
            state.has_unsaved_news = False
            effects.append(SaveConfig(fsync=Todo.FSYNC_CONFIG in todo))
        effects.extend(ctx.take_bus())
        return effects

    # -- myself -------------------------------------------------------------------------------------

    def refresh_myself(self) -> None:
        """Take over this node's address, hostname and flags from the settings, which can change at run time."""
        ctx, settings = self.ctx, self.ctx.settings
        myself = ctx.state.myself
        if myself.is_nofailover != settings.cluster_replica_no_failover:
            myself.set_flag(NodeFlags.NOFAILOVER, settings.cluster_replica_no_failover)
            ctx.todo(SAVE_UPDATE | Todo.ANNOUNCE)  # A master chooses its successor by this flag.
        risk = risks.my_risk(settings)
        if myself.risk != risk and not myself.is_stopping:
            if myself.risk:
                ctx.todo(Todo.ANNOUNCE)
            myself.risk = risk
        myself.profile = extensions.my_profile(settings)
        ports = outgoing.announced_ports(settings)
        ip = myself.ip
        if settings.cluster_announce_ip != self.announced_ip:
            ip = self.announced_ip = settings.cluster_announce_ip  # If empty, the next MEET or PING tells the address.
        address = (ip, *ports, settings.cluster_announce_hostname)
        if address != (myself.ip, myself.port, myself.plain_port, myself.bus_port, myself.hostname):
            myself.ip, myself.port, myself.plain_port, myself.bus_port, myself.hostname = address
            ctx.state.routing_version += 1
