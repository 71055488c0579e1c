"""Failover: replica elections, config epochs, and the CLUSTER commands that change roles and slots.

When gossip marks a master as FAIL, its most up-to-date replica increments the epoch and requests votes. With the votes
of a majority of masters it takes over the slots. Durable shards hold their own elections
(cluster/extensions/durability/). This package does no I/O. Start reading at engine.py, which combines it with gossip.

The modules of this directory implement the Redis Cluster specification. They may refine a rule in place, as
election_delay.py does, but a mechanism with its own messages, state or reason for a failover belongs in a subpackage.

* Elections: eligibility.py, election_delay.py, election.py, voting.py.
* Config epochs and replica migration: epochs.py, replica_migration.py.
* Operator commands: operations.py, manual.py.
* Extensions: shutdowns/, and all others in extensions/.
"""
