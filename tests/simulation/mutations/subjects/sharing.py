"""Errors in shared users and functions."""

from tests.simulation.mutations.mutation import Mutation

MUTATIONS = [
    Mutation(
        "configured-user-wins",
        "cluster/node/sharing/users.py",
        "self.apply(records.by_name)",
        "records.put(records.changed({user.name: saved_rules(user) for user in self._acl.users()}, ''))",
        "the configuration of a node that starts brings a deleted user back",
        "shared-users",
    ),
    Mutation(
        "libraries-stay-local",
        "cluster/node/sharing/libraries.py",
        "server.keyspace.propagate(0, Housekeeping(command))",
        "pass",
        "replicas lack the libraries that their master gets from another shard",
        "shared-users",
    ),
]
