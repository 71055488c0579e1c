"""The invariant checker. ``invariant_checker`` lists the rules, and ``rule`` the events that they receive.

``promises`` has the four promises about acknowledged writes, and their waivers. Start there.

The other rules check the protocols, and whether a master may return a given value. An item is the key, or pair of keys,
that one client writes. Its ``history`` lists every value that it may have had, and a version is an index into that
list. A loss window is a restart or a change of master, at which an item may fall back to the new process's value.

For example, a master with ``appendfsync everysec`` acknowledges versions 1, 2 and 3 of an item, and ``state_history``
records each state. The master reports an fsync after version 2, so ``files`` makes that the oldest state from which it
may restart, and ``syncs`` verifies that the data is on disk. After a power failure, ``files`` accepts version 2 or 3,
and ``owners`` opens the loss window ``restart`` with the loaded value. ``replies`` accepts that value in the next
reply, which closes the window. ``promises`` fails if a healthy replica has version 3 and the master serves without it.

The promises and all their inputs read only the nodes' memory and disks. The rules of the protocols also read messages
and logs. A contract in .importlinter keeps all from importing the code with which a node decides whose data wins.

- Acknowledged writes: ``promises``, with ``operator_acts``, ``health`` and ``kept_files``; ``replies``, ``owners``.
- Persistence: ``state_history``, ``files``, ``syncs``, ``exits``.
- Replication: ``replica_consistency``, ``streams``.
- Failover: ``failures``, ``elections``, ``fast_failovers``, ``service``, ``sentinels``.
- Topology: ``slot_tables``, ``migrations``, ``records``, ``members``.
- Durable shards: ``durable``, ``majorities``.
- Functions, users and search: ``libraries``, ``sharing``, ``indexes``.
- Support for the rules: ``roles``, ``reachability``, ``texts``.
"""
