"""Log replication in a durable shard: log markers, acknowledgements, and when a reply may be sent.

Unlike a Raft leader, the master executes commands before they are committed, and holds back the replies instead. After
a batch of writes it appends a log marker to the replication stream, which plays the part of AppendEntries: ``REPLCONF
GETACK "term index committed time [configuration greetings]"``, a command that any replica can run. The index grows if
the stream has grown; a marker that repeats the index is a heartbeat. A marker is committed when a majority of the
members has stored it. Each held reply has a ticket, which names the marker that it waits for. A marker that is due
may be delayed, so that more writes share it (group_commit.py).

A replica with a new process or data set first sends a nonce, called its greeting, and counts again only when a marker
echoes it. Each safety rule is explained at the method that enforces it, for master A and replicas B and C.

Times are monotonic milliseconds. A replica echoes a marker's time unchanged, so no two clocks are compared.
"""

from __future__ import annotations

from typing import Final, TypeAlias

from cluster.extensions.durability.group_commit import GroupCommit
from cluster.extensions.durability.records import format_shard_config, parse_shard_config
from cluster.extensions.durability.shard import LEASE_MS, PROMISE_MS, Shard

Ticket: TypeAlias = tuple[int, int, int, bool]
"""The term, the index of the log marker, the time, and whether a master gives the reply."""

WAIT: Final = 0
SEND: Final = 1
DROP: Final = 2
"""The verdict for a reply whose write may be kept or lost. The client is disconnected."""

_MARKER: Final = b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$%d\r\n%b\r\n"
_ACK: Final = b"*5\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$%d\r\n%b\r\n$7\r\nDURABLE\r\n$%d\r\n%b\r\n"
_GREETING_BYTES_MAX: Final = 40


def format_ack(offset: int, text: bytes) -> bytes:
    """Return the command that brings ``text`` to the master."""
    digits = b"%d" % offset
    return _ACK % (len(digits), digits, len(text), text)


class Progress:
    """The latest acknowledgement of one replica in this master's term. ``index`` is Raft's matchIndex."""

    def __init__(self, index: int, marked_ms: int, received_ms: int) -> None:
        self.index = index
        self.marked_ms = marked_ms
        self.received_ms = received_ms


class Commits:
    """The log markers of one node, as a master or as a replica."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._stream = shard.replication.state
        self._feed = shard.replication.feed
        self.committed = 0
        """Raft's commitIndex: the last committed log marker in the term of ``shard.position``."""
        self._marked_offset = -1
        """The offset of the stream behind the last log marker."""
        self.marked_ms = 0
        """The time of the last log marker, by the clock of its master."""
        self.is_marker_due = False
        # On a master:
        self.progress: dict[str, Progress] = {}
        self.answered_ms = 0
        """The time since which a majority has sent acknowledgements."""
        self.partitioned_ms = 0
        """The last time at which the machines of a majority were unresponsive.

        Later acknowledgements end that state.
        """
        self.group = GroupCommit()
        self._lease_until_ms = 0
        self._stored = 0
        self._announced_commit = 0
        self._awaited = 0
        """The index for which clients of replicas wait."""
        self._has_news = False
        self._greetings: list[bytes] = []
        # On a replica:
        self._owes_ack = False
        self._process_name = b""
        self._acknowledged_data_set = -1

    def needed_index(self) -> int:
        """Return the index of the log marker that covers the present data set. The log marker may not exist yet."""
        return self._shard.position[1] + (1 if self._stream.master_repl_offset != self._marked_offset else 0)

    # -- replies --------------------------------------------------------------------------------------

    def ticket(self, now_ms: int) -> Ticket:
        """Return the ticket for replies to commands that have run before ``now_ms``."""
        return self._shard.position[0], self.needed_index(), now_ms, self._stream.master_host is None

    def verdict(self, ticket: Ticket, now_ms: int) -> int:
        """Return WAIT, SEND or DROP for the replies with this ticket.

        Raft replies only after the commit. Here that includes reads, because the data set contains uncommitted writes:
        a client could otherwise see a value that a failover undoes. A ticket from another term is dropped, because, as
        in Raft's Log Matching, only term and index together identify a write.

        A master's reply also needs a lease that covers the ticket's time, as in Raft's lease-based reads. Otherwise a
        partitioned A could serve a stale value after B has been elected. Without a lease, the reply waits for another
        round of acknowledgements, as with ReadIndex.
        """
        shard = self._shard
        term, index, issued_ms, is_of_master = ticket
        if term != shard.position[0] or not shard.has_data or (is_of_master and not shard.leads) or shard.is_halted:
            return DROP
        if index <= self.committed and (not is_of_master or issued_ms < self._lease_until_ms):
            return SEND
        is_partitioned = is_of_master and self.partitioned_ms > self.answered_ms
        return DROP if is_partitioned or now_ms - issued_ms > shard.ctx.node_timeout_ms else WAIT

    def request_commit(self, now_ms: int) -> None:
        """Request what the pending replies need: a log marker, a renewed lease, or the master's commit index."""
        if self._shard.leads:
            if self.needed_index() > self._shard.position[1] or now_ms - self.marked_ms > LEASE_MS // 2:
                self.is_marker_due = True
        elif self.needed_index() > max(self.committed, self._awaited):
            self._awaited = self.needed_index()
            self._owes_ack = True

    # -- the master -----------------------------------------------------------------------------------

    def begin_term(self) -> None:
        """Reset the replication progress for a new term.

        As in Raft, writes of earlier terms are committed only through the first marker of this term (the no-op entry).
        Counting their replicas is not enough: a candidate whose log ends in a later term could still win and overwrite
        them (figure 8 of the Raft paper).
        """
        self._shard.position = (self._shard.term, 0)
        self.progress = {}
        self.committed = self._stored = self._announced_commit = self._awaited = 0
        self.answered_ms = self._lease_until_ms = 0
        self.partitioned_ms = 0
        self.group = GroupCommit()

    def are_replicas_informed(self) -> bool:
        """Return whether the replicas were told that all of the stream is committed."""
        return self._announced_commit == self.needed_index()

    def has_majority_since(self, since_ms: int) -> bool:
        """Return whether a majority has acknowledged a log marker of this time or later."""
        return self._lease_until_ms - LEASE_MS >= since_ms

    def do_all_agree(self) -> bool:
        """Return whether all members have stored the shard configuration.

        A master may forget its only replica instead.
        """
        shard_config, acks = self._shard.shard_config, [self.progress.get(node.node_id) for node in self._shard.peers()]
        is_committed = self.committed >= shard_config.position[1] or len(shard_config.members) <= 2
        return is_committed and all(ack is not None and ack.index >= shard_config.position[1] for ack in acks)

    def is_greeted(self) -> bool:
        """Return whether a replica waits for the log marker that repeats its greeting."""
        return bool(self._greetings)

    def delays_marker(self, now_ms: int) -> bool:
        """Return whether a log marker that is due waits for the commit of the last one, or for more writes."""
        is_under_way = self.committed < self._shard.position[1]
        return (is_under_way and self.group.expects_ack(self.marked_ms, now_ms)) or self.group.expects_clients(now_ms)

    def append_marker(self, now_ms: int) -> None:
        """Append a log marker to the stream.

        It carries the shard configuration if that is new, or if a replica has greeted.
        """
        shard = self._shard
        has_new_shard_config = shard.shard_config.position > shard.position
        shard.position = shard.shard_config.position if has_new_shard_config else (shard.term, self.needed_index())
        text = b"%d %d %d %d" % (shard.term, shard.position[1], self.committed, now_ms)
        if has_new_shard_config or self._greetings:
            text = b" ".join([text, format_shard_config(shard.shard_config).encode(), *self._greetings])
            self._greetings = []
        self._feed.feed_without_database(_MARKER % (len(text), text))
        self._marked_offset = self._stream.master_repl_offset
        self._announced_commit = self.committed
        self.marked_ms = now_ms
        self.is_marker_due = False

    def on_ack(self, text: bytes, now_ms: int) -> None:
        """Process a replica's greeting or acknowledgement. Raises ValueError.

        As in Raft, a response from another term is ignored. Indexes restart in each term, so B's delayed
        acknowledgement of 3-41 would otherwise commit 5-41, which B does not have.
        """
        shard = self._shard
        if not shard.leads:
            return
        if text.isalnum() and len(text) <= _GREETING_BYTES_MAX:
            self._greetings.append(text)
            self.is_marker_due = True
            return
        name, term, index, marked_ms, awaited = text.split(b" ")
        node_id = name.decode()
        if int(term) == shard.term and node_id in shard.ctx.state.nodes:
            self.progress[node_id] = Progress(min(int(index), shard.position[1]), int(marked_ms), now_ms)
            self._awaited = max(self._awaited, min(int(awaited), self.needed_index()))
            self._has_news = True

    def note_stored(self, now_ms: int) -> None:
        """Count this master among the nodes that have the last log marker."""
        if self._stored != self._shard.position[1]:
            self.group.note_sync(self.marked_ms, now_ms)
        self._stored = self._shard.position[1]

    def count(self, now_ms: int) -> None:
        """Advance the commit index and the lease to what a majority has acknowledged.

        Raft's commit rule: only members count, and the master only for what it has stored. Otherwise a majority without
        the write could elect the next master. Unlike in Raft, a sole member commits nothing, because one lost disk
        would lose the write. The lease runs from when the marker was sent, so a delayed acknowledgement cannot extend
        it beyond the time for which the replica withholds its vote.

        The master sends a marker before it syncs it, so that its sync overlaps with those of the replicas (section
        10.2.1 of the Raft dissertation). If A counted itself at once, B's acknowledgement of 3-41 would commit it.
        After a power cut, A and C would both lack 3-41, and could elect each other.
        """
        if not self._has_news:
            return
        self._has_news = False
        shard_config = self._shard.shard_config
        quorum = max(shard_config.quorum, 2)
        votes = [self.progress[node_id] for node_id in shard_config.members[1:] if node_id in self.progress]
        votes.append(Progress(self._stored, now_ms, now_ms))
        if len(votes) < quorum:
            return
        index = sorted([vote.index for vote in votes])[-quorum]
        if index > self.committed:
            self.committed = index
            self.group.note_commit(now_ms)
        lease_until_ms = sorted([vote.marked_ms for vote in votes])[-quorum] + LEASE_MS
        if lease_until_ms != self._lease_until_ms:
            self.group.note_answer(lease_until_ms - LEASE_MS, now_ms)
            self._lease_until_ms = lease_until_ms
        self.answered_ms = sorted([vote.received_ms for vote in votes])[-quorum]
        if self._awaited > self._shard.position[1] or self._announced_commit < min(self._awaited, self.committed):
            self.is_marker_due = True

    # -- a replica ------------------------------------------------------------------------------------

    def on_marker(self, text: bytes, now_ms: int) -> None:
        """Process a log marker. The stream is applied, and counted, up to the byte before it. Raises ValueError.

        The replication id stands in for the consistency check of AppendEntries: markers count only in the history that
        the elected master has named. Otherwise this replica could claim a position with diverged data.

        The greeting stands in for Raft's stable storage. If B acknowledges 3-41, restarts empty and syncs up to 3-40,
        it must not vote as if its log were intact, or C could win without 3-41. The marker that echoes the greeting is
        later than anything that B has acknowledged.
        """
        shard = self._shard
        if shard.leads or self._stream.replid != self._stream.required_replid:
            return
        fields = text.split(b" ")
        term, index, committed, marked_ms = [int(word) for word in fields[:4]]
        if term < 0 or not 0 <= committed <= index:
            raise ValueError("invalid numbers")
        if len(fields) > 4:
            shard_config = parse_shard_config(fields[4].decode())
            if shard_config.shard_id != shard.shard_config.shard_id:
                # The next markers are another shard's. The master's LEADER settles it.
                self._stream.required_replid = ""
                return
            shard.ctx.now_ms = now_ms
            shard.adopt(shard_config)
            if self._greeting() in fields[5:]:
                shard.confirm_data()
        if term == shard.term:
            shard.heard_ms = now_ms
        self._owes_ack = True
        if shard.has_data and (term, index) >= shard.position:
            if term != shard.position[0]:
                self._awaited = 0
            shard.position = (term, index)
            self.committed, self.marked_ms = committed, marked_ms
            self._marked_offset = self._stream.master_repl_offset + len(_MARKER % (len(text), text))

    def forget_markers(self) -> None:
        """Forget what the log markers of the previous data set have told."""
        self.committed = self.marked_ms = self._awaited = 0
        self._marked_offset = -1

    def take_ack(self, now_ms: int, *, is_stored: bool) -> bytes:
        """Return the acknowledgement or greeting that is due, or nothing.

        Like a Raft follower, a replica stores before it responds, or a restart could lose a committed write. It also
        rejects stale terms: if B acknowledged A's write after voting for C, A would commit a write that C lacks.
        """
        shard = self._shard
        if not self._owes_ack or self._stream.replid != self._stream.required_replid or shard.is_halted:
            return b""
        if not shard.is_confirmed_by_master or not shard.has_data:
            text = self._greeting()
        elif is_stored and shard.position[0] == shard.term:
            term, index = shard.position
            text = b"%b %d %d %d %d" % (shard.my_id.encode(), term, index, self.marked_ms, self._awaited)
            shard.promised_until_ms = now_ms + PROMISE_MS
            self._acknowledged_data_set = shard.data_set
        else:
            return b""
        self._owes_ack = False
        return format_ack(self._stream.master_repl_offset, text)

    def has_acknowledged(self) -> bool:
        """Return whether this replica has stored and acknowledged a log marker with its present data set."""
        return self._shard.has_data and self._acknowledged_data_set == self._shard.data_set

    def _greeting(self) -> bytes:
        if not self._process_name:
            self._process_name = b"%d" % self._shard.ctx.rng.getrandbits(60)
        return b"%bx%d" % (self._process_name, self._stream.data_set_number)
