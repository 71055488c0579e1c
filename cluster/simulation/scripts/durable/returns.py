"""The scripts about members that come back: writes go on soon, and without a full sync if the stream suffices."""

from typing import Final

from cluster.simulation.scenario import Scenario
from cluster.simulation.scripts.durable.setup import PATIENT, VALKEY, beginning

_NO_COPY: Final = "'Full resync from master'"

_RETURNS: Final = (
    f"""# Restarted members continue the stream.
    stop|kill|cut-power node1 node2; wait 100..400; start node1 node2
    expect-commits all 1500; expect-no-log node1 node2 {_NO_COPY}""",
    """# A shard that cannot serve does not wait for repl-diskless-sync-delay.
    send all CONFIG SET repl-diskless-sync-delay 5; new-history node0; expect-commits node0 2700""",
    """# A replica connects anew if it hears its master on the bus, and not on the link.
    stall-links node0 data 6000; burst 100; expect-commits node0 2700""",
    """# A master removes a member that has left only if the other members can commit that.
    cut node0 node2; wait 1600; send node1 CLUSTER REPLICATE NO ONE; wait 1900
    send node1 CLUSTER REPLICATE id:node0; expect-commits all 3000""",
    """# A member that CLUSTER RESET has emptied does not continue from the last write of the shard.
    writes off; wait 200; send node2 CLUSTER RESET SOFT; introduce node2
    kill node0 node1; start node0 node1; expect-commits node0 node1 3000
    send node2 CLUSTER REPLICATE id:master0; writes on""",
    """# A replica that has changed its replication id counts again.
    send node1 node2 DEBUG CHANGE-REPL-ID; wait 20; expect-commits all 2700""",
)
_LAGS: Final = f"""# A member that lacks more than repl-backlog-size continues the stream of the master's successor.
    kill node2; clients large-values; burst 800; wait 800; writes off; wait 300
    kill node0; start node2; expect-commits node1 2000; expect-no-log node2 {_NO_COPY}; writes on"""
_HISTORIES: Final = """# A restarted master takes a new replication id, as a member has markers that its file lacks.
    cut node0 node1; burst 300; wait 300; writes off; wait 1200; cut-power node0 node1
    repair-network; partition node2; start node0 node1; writes on; expect-commits node0 node1 2500; burst 300; wait 300
    heal; expect-no-log node2 'Protocol error'"""

SCENARIOS: Final = {
    "durable-returns": Scenario(
        "writes resume soon after a majority is back", _RETURNS, beginning=beginning(PATIENT, VALKEY)
    ),
    "durable-lags": Scenario(
        "the master fails while a member lags", (_LAGS,), beginning=beginning(PATIENT, "set repl-backlog-size 16kb")
    ),
    "durable-histories": Scenario(
        "a restarted master meets a member that has more of its former stream", (_HISTORIES,), beginning=beginning()
    ),
}
