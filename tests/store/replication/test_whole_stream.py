"""The proof that a replica has every write, with the kernel's own TCP. The scenario whole-stream has the failovers."""

from __future__ import annotations

import contextlib
import select
import socket
import struct

import pytest

from cluster.base import system
from cluster.node.clients import output
from cluster.store.replication.link import HandshakeOptions, MasterHandshake
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from cluster.store.replication.whole_stream import SENTINEL_REQUEST, promise
from tests.support.replication import fill, follow, in_sync, link_is, replication
from tests.support.servers import OurNode, eventually
from tests.support.sessions import HarnessClient


@pytest.mark.linux
@pytest.mark.parametrize("resets", [False, True])
def test_close_wait_tells_a_fin_from_a_reset_whose_error_a_send_has_consumed(resets: bool) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as sock:
        with listener.accept()[0] as master:
            master.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
        assert select.select([sock], [], [], 10)[0]
        if resets:
            with contextlib.suppress(ConnectionResetError):
                sock.send(b"ack")

        assert sock.recv(1) == b""
        assert system.is_in_close_wait(sock) is not resets


@pytest.mark.parametrize(("reply", "run_id"), [(b"+OK whole-stream 7", 7), (b"+OK", None), (b"+OK whole-stream", None)])
def test_whole_stream_is_promised_only_by_a_master_that_says_so(reply: bytes, run_id: int | None) -> None:
    handshake = MasterHandshake(HandshakeOptions(listening_port=1))
    handshake.connected()

    handshake.receive(b"+PONG\r\n+OK\r\n" + reply + b"\r\n")

    assert handshake.promising_run_id == run_id


@pytest.mark.parametrize(
    ("is_requested", "is_direct", "is_chained"),
    [(True, True, False), (False, True, False), (True, False, False), (True, True, True)],
)
def test_whole_stream_is_promised_only_on_request_by_a_master_to_a_replica_without_a_proxy(
    client: HarnessClient, is_requested: bool, is_direct: bool, is_chained: bool
) -> None:
    client.session.address = "127.0.0.1:5000"
    client.ask("INFO", SENTINEL_REQUEST if is_requested else "server")
    client.session.server.replication.state.master_host = "master" if is_chained else None

    reply = client.ask("REPLCONF", "capa", f"source-port={5000 if is_direct else 5001}")

    assert reply == (promise(0) if is_requested and is_direct and not is_chained else b"+OK\r\n")


@pytest.mark.parametrize(
    ("unsent", "uses_tls", "is_within"), [(b"$3", False, True), (b"*3", False, False), (b"$3", True, False)]
)
def test_lagging_replica_is_spared_the_reset_only_if_it_surely_gets_an_incomplete_command(
    client: HarnessClient, unsent: bytes, uses_tls: bool, is_within: bool
) -> None:
    client.session.unsent.append(memoryview(unsent))
    client.session.uses_tls = uses_tls

    assert output._ends_within_command(client.session) is is_within
    client.session.uses_tls = False


def test_lagging_replica_gets_the_reset_back_before_the_rest_of_a_command_is_sent(client: HarnessClient) -> None:
    session = client.session
    session.replica = replica = Replica(session, Announcement(), ReplicaState.ONLINE, 0, 0, ends_in_order=True)
    session.unsent.append(b"\r\n")

    session.server.reactor.output.send_unsent(session)

    session.replica = None
    assert replica.ends_in_order is False


def test_proof_of_a_whole_stream_ends_when_a_full_sync_drops_the_data(client: HarnessClient) -> None:
    """The link of that sync has never been up, so the run id of the proof is still recorded."""
    stream = client.session.server.replication
    stream.state.whole_stream_run_id = 7
    stream.state.has_complete_data = stream.state.has_synchronised = True
    assert stream.state.has_whole_stream

    stream.engine.role.attach_to_new_history()

    assert not stream.state.has_whole_stream


@pytest.mark.ci
@pytest.mark.linux
def test_stalled_replica_of_a_killed_master_has_no_proof_of_a_whole_stream() -> None:
    with OurNode(repl_diskless_sync_delay=0) as master, OurNode() as replica:
        follow(replica, master)
        fill(master, 1)
        master.call("INFO", SENTINEL_REQUEST)
        eventually(lambda: master.info("stats")["sync_partial_ok"] == "1")  # The replica gets the promise.
        in_sync(master, replica)
        replica.pause()
        fill(master, 200, 100_000)
        master.kill9()
        replica.resume()
        link_is(replica, "down")

        assert replica.call("DBSIZE") < 200
        assert "may lack its last writes" in replica.log_text() and "replica_has_whole_stream" not in replication(
            replica
        )
