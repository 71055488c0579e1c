"""The invariant checker. ``invariant_checker`` lists the rules, and ``rule`` the events that they receive.

The central question is whether a master may return a given value. An item is the key, or pair of keys, that one client
writes. Its ``history`` lists every value that it may have had, and a version is an index into that list. A loss window
is an event, such as an asynchronous failover, at which the documented guarantees allow acknowledged writes to be lost.

For example, a master with ``appendfsync everysec`` acknowledges versions 1, 2 and 3 of an item, and ``state_history``
records each state. The master reports an fsync after version 2, so ``files`` makes that the oldest state from which it
may restart, and ``syncs`` verifies that the data is on disk. After a power failure, ``files`` accepts version 2 or 3,
and ``owners`` opens the loss window ``unsynced`` with the loaded value. ``replies`` accepts that value in the next
reply, which closes the window.

The rules read the nodes' memory, disks, messages and logs, but decide from their own records. A contract in
.importlinter keeps them from importing the code with which a node decides whose data wins.

- Acknowledged writes: ``replies``, ``owners``, ``loss_windows``, ``newest_data``.
- Persistence: ``state_history``, ``files``, ``syncs``, ``exits``.
- Replication: ``replica_consistency``, ``streams``.
- Failover: ``failures``, ``elections``, ``fast_failovers``, ``service``, ``sentinels``.
- Topology: ``slot_tables``, ``migrations``, ``records``, ``members``.
- Durable shards: ``durable``, ``majorities``, ``recovered_state``, ``takeovers``.
- Functions, users and search: ``libraries``, ``sharing``, ``indexes``.
- Support for the rules: ``roles``, ``reachability``, ``texts``.
"""
