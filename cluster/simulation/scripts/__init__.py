"""The named scenarios. Most are fixed scripts for interleavings that random generation rarely reaches.

- Failover: ``crashes``, ``elections``, ``failovers``, ``restarts``, ``sentinels``, ``durable/``.
- Data: ``storage``, ``migrations``.
- Administration: ``cli``, ``members``.
"""
