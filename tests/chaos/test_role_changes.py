"""Test of role changes that are faster than a synchronisation. The node must not crash, and end with the right data."""

from __future__ import annotations

import random
import time

import pytest

from tests.support.servers import OurNode
from tests.support.waiting import eventually

pytestmark = pytest.mark.release  # In CI, the simulator checks this.

CHANGES = 120
# The duration of a role. It ends during the handshake, during the transfer, or after the replica is in sync.
PAUSES_SECONDS = (0.0, 0.003, 0.01, 0.1)


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("diskless_load", ["disabled", "swapdb"])
def test_replicaof_again_and_again(diskless_load: str, seed: int) -> None:
    choose = random.Random(seed)
    with OurNode() as first, OurNode() as second, OurNode(repl_diskless_load=diskless_load) as node:
        first.call("DEBUG", "POPULATE", 2000, "first")
        second.call("DEBUG", "POPULATE", 1000, "second")
        with node.raw() as connection:
            for _ in range(CHANGES):
                # The reply may be -LOADING. The test only needs a reply.
                connection.ask("REPLICAOF", "127.0.0.1", choose.choice((first, second)).port)
                time.sleep(choose.random() * choose.choice(PAUSES_SECONDS))  # Changes come at random moments.
                if choose.random() < 0.7:
                    connection.ask("REPLICAOF", "NO", "ONE")
                    connection.ask("SET", "own", "write")
            # The last change may have made it a replica of this master already.
            accepted = (b"OK", b"OK Already connected to specified master")
            eventually(lambda: connection.ask("REPLICAOF", "127.0.0.1", first.port) in accepted)
            eventually(lambda: node.info("replication")["master_link_status"] == "up")
            eventually(lambda: node.call("DBSIZE") == 2000)
            assert connection.call("DEBUG", "DIGEST") == first.call("DEBUG", "DIGEST")
        assert "Traceback" not in node.log_text()
