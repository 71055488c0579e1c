"""Tests of what the cluster bus writes: nodes.conf before any message that depends on it, and queued messages."""

from __future__ import annotations

import errno
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import attrs
import pytest
import trio
import trio.testing

from cluster.base import clock
from cluster.gossip.effects import (
    Log,
    LogLevel,
    SaveConfig,
    Send,
)
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.saver import SYNC_MS
from cluster.gossip.transport import bus as bus_module
from cluster.gossip.transport.bus import TICK_MS
from cluster.gossip.transport.connection import DRAINED_BYTES
from cluster.gossip.wire.codec import encode
from cluster.gossip.wire.messages import EMPTY, Message, MessageType, Publish
from tests.support.cluster_bus import (
    HELLO,
    HELLO_BYTES,
    ME,
    in_trio,
    is_quiet,
    message,
    receive,
    running,
    until,
)


class TestDurability:
    @in_trio
    async def test_nodes_conf_is_fsynced_before_the_messages_of_the_same_batch_are_sent(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            saves: list[tuple[bool, bool]] = []
            real_save = bench.conf.save

            def save(text: str, *, fsync: bool) -> None:
                real_save(text, fsync=fsync)
                saves.append((fsync, is_quiet(peer)))

            bench.conf.save = save
            bench.engine.state.current_epoch = 7
            bench.say(Log(LogLevel.NOTICE, "x"), SaveConfig(fsync=True), Send((link,), HELLO))

            assert saves == [(True, True)]
            assert await receive(peer, len(HELLO_BYTES)) == HELLO_BYTES
            assert parse((tmp_path / "nodes.conf").read_text(), 1).state.current_epoch == 7

    @in_trio
    async def test_unchanged_nodes_conf_is_not_saved_again_except_by_saveconfig(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            saves: list[bool] = []
            bench.conf.save = lambda text, *, fsync: saves.append(fsync)
            state = bench.engine.state

            bench.say(SaveConfig(fsync=False))
            bench.say(SaveConfig(fsync=False))
            assert saves == [False]
            bench.say(SaveConfig(fsync=True))  # Written, but not known to be on disk.
            bench.say(SaveConfig(fsync=True))
            state.myself.pong_received_ms = 99  # A time, which no restart would read.
            bench.say(SaveConfig(fsync=True), SaveConfig(fsync=False))
            assert saves == [False, True]
            state.last_vote_epoch = 1
            bench.say(SaveConfig(fsync=False))
            bench.say(SaveConfig(fsync=True))
            assert saves == [False, True, False, True]
            bench.bus.save_config(fsync=True)  # CLUSTER SAVECONFIG means it.
            assert saves == [False, True, False, True, True]

    @in_trio
    async def test_nodes_conf_saved_without_fsync_is_fsynced_within_about_a_second(
        self, tmp_path: Path, virtual_time: trio.testing.MockClock
    ) -> None:
        syncs: list[int] = []
        longest_ms = SYNC_MS + TICK_MS  # It is the ticks that look.
        async with running(tmp_path) as bench:
            real_sync = bench.conf.sync
            bench.conf.sync = lambda: (syncs.append(clock.monotonic_ms()), real_sync())[1]
            bench.say(SaveConfig(fsync=True))
            await trio.sleep(3 * longest_ms / 1000)  # Of virtual time, exactly: nothing happens in it.
            assert not syncs, "it was synced"
            for number in (1, 2):  # The first one long after the last sync, the second at once.
                bench.engine.state.current_epoch += 1
                bench.say(SaveConfig(fsync=False))
                saved_ms = clock.monotonic_ms()
                await until(lambda number=number: len(syncs) == number)
                assert syncs[-1] - saved_ms <= longest_ms
            assert syncs[1] - syncs[0] >= SYNC_MS
            bench.say(SaveConfig(fsync=True))  # Is on disk already.
            await trio.sleep(3 * longest_ms / 1000)  # Of virtual time, exactly: nothing happens in it.
            assert len(syncs) == 2

            bench.conf.sync = lambda: (_ for _ in ()).throw(OSError(errno.EIO, "Input/output error"))
            bench.engine.state.current_epoch += 1
            bench.say(SaveConfig(fsync=False))
            await until(lambda: bench.actions.logged("Can't update cluster config file: Input/output error."))
            # Another sync might succeed although pages are lost: all of it is saved anew.
            await until(lambda: bench.actions.logged("The cluster config file can be updated again."))

    @in_trio
    async def test_unchanged_nodes_conf_is_saved_again_after_a_failed_save(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            bench.say(SaveConfig(fsync=True))
            real_save = bench.conf.save
            bench.conf.save = lambda text, *, fsync: (_ for _ in ()).throw(OSError(errno.EIO, "Input/output error"))
            with pytest.raises(OSError, match="Input/output"):
                bench.bus.save_config(fsync=True)
            bench.conf.save = real_save
            (tmp_path / "nodes.conf").unlink()
            bench.say(SaveConfig(fsync=True))
            assert (tmp_path / "nodes.conf").exists()

    @in_trio
    async def test_vote_is_withheld_while_nodes_conf_cannot_be_saved_but_other_messages_are_sent(
        self, tmp_path: Path, virtual_time: trio.testing.MockClock
    ) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            vote = Message(attrs.evolve(HELLO.header, type=MessageType.FAILOVER_AUTH_ACK), EMPTY)
            fail_saving, saves = True, 0
            real_save = bench.conf.save

            def save(text: str, *, fsync: bool) -> None:
                nonlocal saves
                saves += 1
                if fail_saving:
                    raise OSError(errno.ENOSPC, "No space left on device")
                real_save(text, fsync=fsync)

            bench.conf.save = save
            bench.engine.state.last_vote_epoch = 1
            bench.say(SaveConfig(fsync=True), Send((link,), vote), Send((link,), HELLO))
            assert await receive(peer, len(HELLO_BYTES)) == HELLO_BYTES
            for _ in range(100):  # Other nodes fail and come back: the disk is asked once a second.
                bench.say(SaveConfig(fsync=False), Send((link,), HELLO))
            assert saves == 1
            assert await receive(peer, 100 * len(HELLO_BYTES)) == 100 * HELLO_BYTES
            await trio.sleep(3)
            assert 3 <= saves <= 4
            lines = [call[2] for call in bench.actions.calls if call[0] == "log" and "config file" in call[2]]
            assert len(lines) == 1 and "No space left on device" in lines[0]

            fail_saving = False
            bench.say(SaveConfig(fsync=True), Send((link,), vote))
            assert await receive(peer, len(encode(vote))) == encode(vote)
            assert parse((tmp_path / "nodes.conf").read_text(), 1).state.last_vote_epoch == 1
            assert bench.actions.logged("The cluster config file can be updated again.")

    @in_trio
    async def test_cluster_saveconfig_raises_the_os_error_of_a_failed_save(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            bench.bus.save_config(fsync=True)
            assert ME in (tmp_path / "nodes.conf").read_text()
            (tmp_path / "nodes.conf").unlink()
            (tmp_path / "nodes.conf.tmp").mkdir()
            with pytest.raises(OSError, match="Is a directory"):
                bench.bus.save_config(fsync=True)


class TestWriting:
    @in_trio
    async def test_broadcast_encodes_each_message_once_and_writes_once_per_link(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        async with running(tmp_path) as bench:
            peers = [bench.peer(), bench.peer()]
            await until(lambda: len(bench.engine.links) == 2)
            writes: list[int] = []
            encoded: list[Message] = []
            real_write = bench.bus._outbox._write

            def write(connection: Any, digests: Any) -> None:
                writes.append(connection.link.link_id)
                real_write(connection, digests)

            def count(message: Message, *, in_batches: bool) -> bytes:
                encoded.append(message)
                return encode(message)

            monkeypatch.setattr(bench.bus._outbox, "_write", write)
            monkeypatch.setattr(bus_module, "encode", count)
            both = tuple(bench.engine.links)
            messages = [message(MessageType.PUBLISH, Publish(b"c", b"%d" % n)) for n in range(3)]
            bench.say(*[Send(both, each) for each in messages])

            assert sorted(writes) == [1, 2]
            assert encoded == messages
            expected = b"".join(map(encode, messages))
            for peer in peers:
                assert await receive(peer, len(expected)) == expected

    @in_trio
    async def test_bytes_that_a_full_socket_rejects_wait_in_order_in_the_links_send_buffer(
        self, tmp_path: Path
    ) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            messages = [message(MessageType.PUBLISH, Publish(b"c", bytes([n]) * 3_000_000)) for n in range(4)]
            for each in messages:
                bench.say(Send((link,), each))
            assert link.send_buffer_bytes > 1_000_000
            assert link.has_write_handler

            expected = b"".join(map(encode, messages))
            assert await receive(peer, len(expected)) == expected
            await until(lambda: link.send_buffer_bytes == 0 and not link.has_write_handler)

    @in_trio
    async def test_link_records_that_its_peer_is_reading_only_when_its_full_socket_takes_bytes_again(
        self, tmp_path: Path
    ) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            long = message(MessageType.PUBLISH, Publish(b"c", bytes(12_000_000)))

            bench.say(Send((link,), HELLO))
            assert await receive(peer, len(HELLO_BYTES)) == HELLO_BYTES
            began_ms = clock.monotonic_ms()
            bench.say(Send((link,), long))
            assert link.has_write_handler
            assert link.drained_ms == 0, "a socket with room also takes bytes for a peer that is cut off"

            await receive(peer, len(encode(long)))
            assert 0 < began_ms <= link.drained_ms <= clock.monotonic_ms()

    @in_trio
    async def test_backlogged_link_is_written_at_once_and_only_large_prompt_writes_show_that_its_peer_is_reading(
        self, tmp_path: Path
    ) -> None:
        rooms: list[int] = []

        def send(_data: memoryview) -> int:
            if not rooms:
                raise BlockingIOError
            return rooms.pop()

        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            with peer, pytest.MonkeyPatch.context() as patch:
                patch.setattr(bench.bus._connections[link.link_id], "sock", SimpleNamespace(send=send))
                bench.say(Send((link,), message(MessageType.PUBLISH, Publish(b"c", bytes(3 * DRAINED_BYTES)))))
                for room, shows_a_reader in ((1000, False), (DRAINED_BYTES // 2, True)):
                    rooms += [room, room]  # With TLS, a short write does not mean that the socket is full.
                    bench.say(Send((link,), HELLO))
                    assert not rooms
                    assert bool(link.drained_ms) is shows_a_reader

                # Room that a much later flush finds must not prolong the quorum of a partitioned master.
                partition_ms, queued_bytes = clock.monotonic_ms(), link.send_buffer_bytes
                later_ns = clock.SOURCE.monotonic_ns() + 10**10
                patch.setattr(clock.SOURCE, "monotonic_ns", lambda: later_ns)
                rooms.append(DRAINED_BYTES)
                bench.say(Send((link,), HELLO))
                assert link.drained_ms <= partition_ms < clock.monotonic_ms()
                assert link.send_buffer_bytes == queued_bytes - DRAINED_BYTES + len(encode(HELLO))

    @in_trio
    async def test_link_that_breaks_during_a_write_is_reported_closed_once(self, tmp_path: Path) -> None:
        async with running(tmp_path) as bench:
            peer = bench.peer()
            await until(lambda: bench.engine.of("accepted"))
            [link] = bench.engine.links
            peer.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            peer.close()
            bench.say(Send((link,), HELLO))
            bench.say(Send((link,), HELLO))
            await until(lambda: bench.engine.of("closed"))
            bench.say(Send((link,), HELLO))  # To a link that is gone: no one to tell.
            await trio.testing.wait_all_tasks_blocked(0.01)
            assert bench.engine.of("closed") == [("closed", link)]
