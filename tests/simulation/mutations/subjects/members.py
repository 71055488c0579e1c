"""Errors in clusters that form themselves."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "founder-waits-for-nobody",
        "cluster/forming/places.py",
        'number of databases"\n    return survey.gaps()\n',
        'number of databases"\n    return survey.gaps() * (len(survey.answers) < max(count - 1, 3))\n',
        "the first member founds a cluster without those that start later",
        "members-in-time",
        7,
    ),
    Mutation(
        "heir-takes-slots-of-replica",
        "cluster/forming/places.py",
        "    for row in others:\n",
        "    for row in others[:0]:\n",
        "an empty master takes its slots again, and wipes its replica",
        "members-healing",
    ),
    Mutation(
        "empty-member-founds-alone",
        "cluster/forming/engine.py",
        "place = places.find_place(survey, me, settings.cluster_replicas)",
        'place = Place(Stage.MEMBER, (places.Row(me.node_id, is_master=True, slots=2**16384 - 1),), 1, "no")',
        "an empty node founds a second cluster",
        "members-healing",
    ),
    Mutation(
        "address-stays-old",
        "cluster/forming/upkeep.py",
        "if not table.is_heard(ctx, node) and membership.update_address(ctx, node, link, header):",
        "if False:",
        "a cluster stays down on new addresses",
        "members-in-time",
        1,
    ),
]
