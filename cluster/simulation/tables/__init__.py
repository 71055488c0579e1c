"""The weighted tables from which ../generator.py builds random scenario scripts.

- Format: ``row`` defines rows and weights, and ``words`` the tags in their preconditions.
- Tables: ``setups``, ``workloads``, ``faults`` and ``operations``, with ``cli_operations`` and ``member_operations``.
- ``applications`` has the faults for ``hashslot.simulate``.
"""
