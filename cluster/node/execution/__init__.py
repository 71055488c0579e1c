"""Command execution, from a parsed request to its reply (Redis's processCommand and call).

* Request path, in order: dispatch.py, checks.py, handlers.py.
* Cluster routing and statistics: slot_maps.py, key_routing.py, slot_usage.py.
* Requests that wait for their code: import_waits.py.
* Lua scripts: scripts.py, script_checks.py, script_calls.py, script_debugging.py, busy_request.py.
* Memory prefetching: lookahead.py.
"""
