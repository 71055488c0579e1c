"""A replica without a plain port has one database. One of an earlier release even acknowledges what it misplaces."""

from __future__ import annotations

from cluster.slots.hashing import SLOT_COUNT
from tests.support.engines import EngineHarness
from tests.support.sessions import ServerHarness

OF_OTHER_DATABASES = [("MOVE", "a", 1), ("COPY", "a", "b", "DB", 1), ("SWAPDB", 1, 0), ("SELECT", 1)]


def test_other_databases_are_refused_while_a_replica_has_no_plain_port() -> None:
    cluster = EngineHarness(slots=range(SLOT_COUNT))
    replica = cluster.peer("b", of=cluster.myself)
    cluster.be_ok()
    with ServerHarness(cluster_enabled=True, cluster_plain_port=6379) as bench:
        bench.server.cluster = cluster.state
        assert bench.server.plain is not None
        ports = bench.server.plain.sentinel.addresses._ports
        client = bench.connect()
        client.session.is_plain = True

        ports[replica] = 0
        refusal = b"-ERR Only database 0 can be used, because the replica 10.0.0.98:6379 has no cluster-plain-port\r\n"
        assert [client.ask(*request) for request in OF_OTHER_DATABASES] == [refusal] * 4
        assert client.pipeline(("SELECT", 0), ("MSET", "a", 1, "b", 2)) == b"+OK\r\n" * 2

        ports[replica] = 6380
        assert client.pipeline(*OF_OTHER_DATABASES) == b":1\r\n:0\r\n+OK\r\n+OK\r\n"
