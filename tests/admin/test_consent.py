"""Commands show their plan in the table. Where redis-cli does not ask, they ask only a person at a terminal."""

from tests.admin.decisions import (
    ANY,
    K0,
    after,
    down,
    fails,
    has,
    on,
    succeeds,
    table,
    terminal,
    verbose_terminal,
)

REBALANCE = "rebalance A --weight A=0.999 --threshold 0.001"
SHRINK = "shrink A E F --replicas 0"
WITH_AOF = on("EF", info={"aof_enabled": "1"})


def keyboard(world):
    world.user.context.console.answers.isatty = lambda: True


def declined(line, *says):
    return fails(line, line, terminal, keyboard, types=["n"], says=["NODE ", *says, "Not accepted"])


@table(
    declined(REBALANCE, "Move "),
    declined("del-node A F", "will leave", "Remove F"),
    declined("meet A X Y", "will join", "will join", "Add X and Y"),
    declined("add-node X A", "will join", "Add X as a master"),
    declined("add-node X A --master-id B", "will join", "Add X as a replica of B"),
    declined("replicate F B", "will replicate B", "Make F a replica of B?"),
    declined("hand-over A D=X", "will hand over to X", "Replace 1 node?"),
    declined(SHRINK, "will leave", "will leave", "Remove 2 nodes?"),
)
def test_declined_plan_changes_nothing(row):
    row.verify()


@table(
    succeeds("accepted", "del-node A F", terminal, keyboard, types=["y"], says="Removed F", sends=ANY),
    succeeds("meet", "meet A X", terminal, keyboard, types=["y"], says="has 7 nodes", sends=ANY),
    succeeds("nothing to join", "meet A B", terminal, keyboard, says="has 6 nodes", sends=ANY),
    succeeds("add-node", "add-node X A", terminal, keyboard, types=["y"], says="Added X", sends=ANY),
    succeeds("replicate", "replicate F B", terminal, keyboard, types=["y"], says="F is a replica of B", sends=ANY),
    succeeds("shrink asks once", SHRINK, terminal, keyboard, WITH_AOF, types=["y"], says="Removed from", sends=ANY),
    succeeds("--yes", "del-node A F -y", terminal, keyboard, sends=ANY),
    succeeds("no keyboard", "del-node A F", terminal, sends=ANY),
    succeeds("redis-cli's lines", "del-node A F", verbose_terminal, keyboard, sends=ANY),
)
def test_consent_is_asked_only_in_the_brief_format(row):
    row.verify()


def master_dies_at_the_prompt(line):
    dies = after("?", down("A"), on("D", info={"master_link_status": "down"}))
    return fails(line, line, terminal, keyboard, has("AD", K0), dies, types=["y"], says="only copy")


@table(master_dies_at_the_prompt("replicate D B"), master_dies_at_the_prompt("del-node B D"))
def test_only_copy_is_checked_after_the_answer(row):
    row.verify()
