"""Redis Sentinel's logic: monitoring, failure detection, elections and failover. cluster/node/sentinel/ does the I/O.

* Engine: engine.py (start here), context.py, effects.py, state.py.
* Monitoring and discovery: instances.py, links.py, info.py, hello.py, hello_message.py, identities.py.
* Failover: health.py, election.py, failover.py, scripts.py.
* Configuration and commands: directives.py, operations.py, numbers.py.
"""
