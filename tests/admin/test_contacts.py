"""Lists of addresses, of which a command uses the first that answers."""

import pytest

from cluster.admin.connection import ErrorReply
from cluster.admin.contacts import addresses_in
from tests.admin.decisions import ANY, answers, apart, down, fails, succeeds, table

LOADING = ErrorReply("LOADING Redis is loading the dataset in memory")


@table(
    succeeds("first answers", "check E,A", says="using node E"),
    fails("first is down", "check E,A", down("E"), says=["using node A", "Left out: node E"]),
    succeeds("first is loading", "check X,A", answers("X", "PING", LOADING), says="using node A"),
    fails("all are down", "check X,Y", down("XY"), says="None of the addresses answers (X: Connection refused; Y:"),
    succeeds("second argument", "add-node X Y,A", down("Y"), sends=ANY, says="to cluster A"),
    succeeds("create takes all", "create A,B,C --yes", apart, sends=ANY, says="on 3 nodes"),
    fails("replicate names its node", "replicate E,F A", says="give only one"),
    fails("switchover names its node", "switchover D,A", says="give only one"),
)
def test_list_of_addresses_uses_the_first_that_answers(row):
    row.verify()


@pytest.mark.parametrize("word", ["monday,tuesday", "redis://:pass,word@a:1", "a:1,dump.rdb"])
def test_word_with_a_comma_is_no_list_unless_all_parts_are_addresses(word):
    assert addresses_in(word) == [word]
