"""``backup``: a consistent point-in-time backup of all shards.

- Taking it: ``backup`` is the command, ``point_in_time`` coordinates the write pause, ``sources`` gets the snapshot of
  one master, from Redis with ``sync_reader``, ``plan`` assigns slots to files, and ``users`` reads the users.
- Storing it: ``directory``, ``file_names``, ``manifest``.
- Retention (``--keep``): ``series``, ``rotation``.
"""
