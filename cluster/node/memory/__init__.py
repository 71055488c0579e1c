"""Memory accounting and limits.

* Accounting: meter.py, overview.py.
* ``maxmemory`` and ``maxmemory-clients``: eviction.py, client_eviction.py.
* Releasing memory: garbage_collector.py, trimming.py.
"""
