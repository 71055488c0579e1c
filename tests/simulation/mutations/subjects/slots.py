"""Mutations of slots and epochs."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "equal-epoch-takes-slots",
        "cluster/gossip/ownership/slot_config.py",
        "owner.config_epoch >= config_epoch:\n            continue",
        "owner.config_epoch > config_epoch:\n            continue",
        "`>` for `>=`: a claim with the same epoch takes a slot",
        "double-takeover",
        1,
    ),
    Mutation(
        "old-claims-win",
        "cluster/gossip/ownership/slot_config.py",
        "        if owner is not None and not state.not_claimed >> slot & 1 and owner.config_epoch >= config_epoch:\n"
        "            continue\n",
        "",
        "a forgotten epoch check: every claim takes the slot",
        "switch-failure",
    ),
    Mutation(
        "no-updates",
        "cluster/gossip/ownership/slot_config.py",
        "        send_update(ctx, sender, owner)\n",
        "",
        "nodes with outdated slots are not corrected",
        "switch-failure",
    ),
    Mutation(
        "old-message-drops-claims",
        "cluster/gossip/ownership/slot_config.py",
        "    if config_epoch >= owner.config_epoch:  # Otherwise it is an old message.",
        "    if True:",
        "an old message makes slots free for any master",
        "old-backups",
        3,
    ),
    Mutation(
        "collision-stays",
        "cluster/failover/epochs.py",
        "    if sender.config_epoch != myself.config_epoch or sender.node_id <= myself.node_id:",
        "    if True:",
        "two masters keep the same epoch",
        "reshard-during-failover",
    ),
    Mutation(
        "new-epoch-not-greater",
        "cluster/gossip/engine_context.py",
        "        self.state.current_epoch = self.state.max_epoch() + 1",
        "        self.state.current_epoch = self.state.max_epoch()",
        "an epoch without a vote is not a new one",
        "reshard-during-failover",
    ),
    Mutation(
        "epoch-not-synced",
        "cluster/gossip/engine.py",
        "            state.has_unsaved_epoch = True  # Redis can send an epoch before it is on disk.\n"
        "            slot_config.save_change_of(ctx, sender, SAVE_FSYNC)\n",
        "",
        "a greater epoch of another node is passed on before it is on disk",
        "half-the-masters",
    ),
    Mutation(
        "import-without-epoch",
        "cluster/failover/operations.py",
        "            if epochs.bump_without_consensus(ctx):",
        "            if False:",
        "an imported slot is claimed under the old epoch",
        "reshard-during-failover",
    ),
    Mutation(
        "old-claim-takes-moved-slot",
        "cluster/gossip/ownership/slot_config.py",
        "if is_new_here and",
        "if False and",
        "a slot goes back to its former owner because of a message from before the move",
        "reshard-during-failover",
        1,
    ),
    Mutation(
        "overtaken-message-counts",
        "cluster/gossip/engine.py",
        "if link.config_epoch < sender.config_epoch or",
        "if False or",
        "a new master loses its slots by a message from before its election, which arrives on the other link",
        "manual-failovers",
        5,
    ),
    Mutation(
        "slots-wait-for-the-successor",
        "cluster/gossip/ownership/slot_config.py",
        "            _hand_over_slots(ctx, node, master, header)",
        "            pass",
        "the slots of a replaced master have no owner until its successor is heard",
        "manual-failovers",
    ),
    Mutation(
        "import-ignores-the-successor",
        "cluster/gossip/ownership/slot_config.py",
        "        if owner is not None and not state.not_claimed >> slot & 1",
        "        if slot in state.importing:\n            continue\n"
        "        if owner is not None and not state.not_claimed >> slot & 1",
        "the target of a moving slot does not accept the successor of the slot's owner",
        "half-moved-slot",
    ),
]
