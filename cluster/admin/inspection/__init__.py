"""The commands that query or configure every node.

- ``check``, with ``one_sided`` for asymmetric membership.
- ``doctor``, with ``doctor_diagnostics``, ``doctor_differences`` and ``doctor_notices``.
- ``history``, with ``history_merge``.
- ``hot_keys``, ``big_keys`` and ``slow_log``, with ``listing``.
- ``bus_monitor``, and ``overview`` for ``info`` and ``call``.
- ``config``, which also has ``set-timeout``, and ``copy_config``.
"""
