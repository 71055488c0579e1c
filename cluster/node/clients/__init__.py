"""Client connections, and the scheduling of their requests.

* Socket I/O: reactor.py (start here), input.py, output.py, bus_input.py.
* Connection life cycle: listening.py, accepting.py, connection.py, sessions.py, disconnects.py, acl_adapter.py.
* Scheduling: run_queue.py, short_requests.py, pauses.py; the time slices themselves are in node/time_slices.py.
* Support for commands: client_list.py, totals.py, monitor.py, migrate_connections.py.

Requests run in time slices of 50 ms, so that a busy node still answers on the cluster bus. When a slice expires,
clients with remaining requests, including those just unblocked, join the run queue, and the bus and the cron run. Input
that a blocked client has accumulated is parsed 64 kB at a time, and a slice can end after each chunk. Every slice of
the run queue is a full event-loop iteration that begins with ``keep_alive``, so a master notices if it has stalled.
"""
