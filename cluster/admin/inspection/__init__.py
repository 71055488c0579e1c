"""The commands that query or configure every node.

- ``check``, with ``one_sided`` for asymmetric membership.
- ``doctor``, with ``doctor_diagnostics``, ``doctor_differences``, ``doctor_notices``, ``doctor_containers`` and
  ``doctor_duplicates``.
- ``history``, with ``history_merge``.
- ``hot_keys``, ``big_keys`` and ``slow_log``, with ``listing``.
- ``bus_monitor``, and ``overview`` for ``info`` and ``call``.
- ``config``, which also has ``set-timeout``, and ``copy_config``.
"""
