"""Secondary indexes over hashes and JSON documents, and the ``FT.*`` commands.

``commands/modules.py`` declares the commands, and a node imports this package on first use.

- Commands: ``commands``, ``result_commands``, ``configuration``, ``description``, ``permissions``.
- Index maintenance: ``catalog`` (start here), ``schema``, ``follower``, ``extraction``, ``reading``, ``progress``.
- Data structures: ``index``, ``structures``, ``texts``, ``vectors``, ``serial_dict``, ``arrays``, ``numpy_import``.
- Tokenising: ``words``, ``letters``.
- Query evaluation: ``query``, ``matching``, ``hits``, ``visibility``, ``scorers``, ``batches``.
- Results: ``requests``, ``searching``, ``tag_values``, ``loading``, ``parts``, ``values``.
- Aggregation: ``aggregating``, ``steps``, ``reducers``, ``expressions``, ``functions``, ``cursors``.
- Time slicing of long queries: ``long_queries``, ``runs``, ``pacing``, ``pieces``, ``walk``.
- Queries across shards: ``cluster/``.
"""
