"""``rebalance`` and ``del-node`` ask a person at a terminal, but never a script, because redis-cli does not."""

from tests.admin.decisions import ANY, fails, succeeds, table, terminal, verbose_terminal

REBALANCE = "rebalance A --weight A=0.999 --threshold 0.001"


def keyboard(world):
    world.user.context.console.answers.isatty = lambda: True


@table(
    fails("rebalance is declined", REBALANCE, terminal, keyboard, types=["n"], says=["Move ", "Not accepted"]),
    fails("del-node is declined", "del-node A F", terminal, keyboard, types=[""], says=["Remove F", "Not accepted"]),
    succeeds("accepted", "del-node A F", terminal, keyboard, types=["y"], says="Removed F", sends=ANY),
    succeeds("--yes", "del-node A F -y", terminal, keyboard, sends=ANY),
    succeeds("no keyboard", "del-node A F", terminal, sends=ANY),
    succeeds("redis-cli's lines", "del-node A F", verbose_terminal, keyboard, sends=ANY),
)
def test_consent_is_asked_only_in_the_brief_format(row):
    row.verify()
