"""Continuous backup: ``backup --follow``, ``restore --list`` and ``restore --at``.

The *follower* reads the replication stream of each shard into a directory, the *archive*. A *base* is a snapshot at one
position of a stream, and a *segment* holds a range of the stream's bytes. Each second, the follower also records a
*restore point*: the position and the slots of every master. A restore replays each shard from a base to its position.

- Decisions, without I/O: ``catalog`` knows which positions the files reach, ``sampling`` turns the masters' answers
  into a point, ``points`` encodes and chooses points, ``steering`` decides which node to follow and when to take a
  base, ``standalone`` finds the master outside a cluster, and ``retention`` selects the files to delete.
- Files: ``archive``, ``format_file``, ``frames``. docs/reference/continuous-backup.md specifies the layout.
- Following: ``follower`` is the loop, ``survey`` asks the nodes over ``links``, ``recorder`` copies one stream,
  ``unknown_commands`` notices what a replay would fail on, ``pruning`` deletes, and ``journal`` and ``health`` report.
- Restoring: ``rebuild`` makes an ordinary backup of a point with ``replay``. ``listing`` shows the periods, and
  ``search`` finds commands.
- ``commands`` checks the options, and ``times`` parses and prints times.
"""
