"""PSYNC FAILOVER to a server that has been promoted before the request arrives."""

from contextlib import nullcontext

import pytest

from cluster.base.errors import CommandError
from cluster.store.replication.history import Span
from cluster.store.replication.requests import take_over

FORMER = "a" * 40


@pytest.mark.parametrize(
    ("complete_up_to", "has_restarted", "is_accepted"), [(100, False, True), (80, False, False), (100, True, False)]
)
def test_psync_failover_is_accepted_by_a_promoted_replica_only_if_it_has_all_writes(
    client, complete_up_to, has_restarted, is_accepted
):
    """The replica has read 100 bytes. Its history ends before a failed command, of which a restart leaves no trace."""
    replication = client.session.server.replication.engine
    state = replication.state
    state.replid2, state.second_repl_offset, state.has_synchronised = FORMER, 101, not has_restarted
    state.ancestors = (Span(FORMER, complete_up_to, complete_up_to),)

    with nullcontext() if is_accepted else pytest.raises(CommandError, match="can't be sent to a master"):
        assert take_over(replication, client.session, FORMER, 101, 0) == []
