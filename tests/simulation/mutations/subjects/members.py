"""Errors in clusters that bootstrap themselves."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "founder-waits-for-nobody",
        "cluster/extensions/bootstrap/assignments.py",
        "    if gaps := view.gaps():  # An unresponsive",
        "    if gaps := view.gaps() * (len(view.answers) < max(count - 1, 3)):  # An unresponsive",
        "the first member founds a cluster without those that start later",
        "members-in-time",
    ),
    Mutation(
        "replacement-takes-slots-of-replica",
        "cluster/extensions/bootstrap/replacements.py",
        "    for row in shard.survivors:\n",
        "    for row in shard.survivors[:0]:\n",
        "a replacement node stands for election while a replica with the keys is away, and wipes it at its return",
        test="tests/extensions/bootstrap/test_replacements.py::test_a_replacement_waits_for_a_replica_that_is_away",
    ),
    Mutation(
        "empty-member-founds-alone",
        "cluster/extensions/bootstrap/engine.py",
        "return assignments.find_assignment(view, me, replicas)",
        'return Assignment(Stage.MEMBER, (assignments.Row(me.node_id, is_master=True, slots=2**16384 - 1),), 1, "no")',
        "an empty node founds a second cluster",
        "members-healing",
    ),
    Mutation(
        "replacement-trusts-made-up-shard",
        "cluster/extensions/bootstrap/assignments.py",
        "    return source._replace(rows=tuple(map(corrected, source.rows)))",
        "    return source",
        "the second replacement node of a shard becomes a master without slots",
        test="tests/extensions/bootstrap/test_assignments.py"
        "::test_a_made_up_shard_id_is_corrected_after_a_failover_in_that_shard",
    ),
    Mutation(
        "address-stays-old",
        "cluster/extensions/bootstrap/reconciler.py",
        "self._seek(node, link, header, node_info)",
        "pass",
        "a cluster stays down on new addresses",
        "members-in-time",
        1,
    ),
]
