"""The JSON data type and the ``JSON.*`` commands, which ``commands/modules.py`` declares. Imported on first use.

- Values: ``value`` (start here), ``text``, ``numbers``, ``cbor``, and ``stored`` for RDB and DUMP encodings.
- JSONPath: ``paths``, ``path_syntax``, ``patterns``.
- Commands: ``reading``, ``writing``, ``editing`` for atomic changes, and ``work`` for the limit per command.
"""
