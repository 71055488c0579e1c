"""The server process: connects command handlers and the sans-IO protocol engines to sockets, files and timers.

Start at server.py. ``Server`` holds all components of a node. Components and handlers import it only under
``TYPE_CHECKING``, so there is no import cycle at run time.

* Main loop: event_loop.py (Redis's beforeSleep), cron.py (serverCron), conditions.py, time_slices.py,
  time_share.py.
* Timers, and threads for blocking I/O: timers.py, threads.py.
* Requests: clients/ (sockets), execution/ (checks and dispatch), tls/, plain/ (the port for standalone clients).
* Engine adapters: cluster_mode.py, bootstrap.py, replication/, migration/, durable/, sharing/, sentinel/.
* Requests to other nodes, as for cluster-wide search: peer_requests.py. The password for each peer: logins.py.
* Data: persistence/, memory/, data_set/ (its start, replacement and safety snapshots).
* Operations: config/, process/, monitoring/, metrics/.
* DEBUG FAULT: faults/.

Background work must keep up with any write rate that a master accepts, so its budget grows with the load
(tests/node/test_throughput.py):

* Applying the replication stream or a migration's writes, loading a full sync, and reading Pub/Sub messages from the
  bus get eight times the clients' CPU time while behind, in slices of up to 40 ms.
* Sending and applying a migration's snapshot get as much time as the clients.
* A full sync sends 1 MB between two time slices of the reactor.
* A lagging replica is sent twice what the event-loop iteration added, and at least 1 MB.
* Active expiry gets a quarter of the time, extended until deletions outnumber writes.
* Commands evict and free memory themselves once that work is a few megabytes behind.
* Each AOF write takes the whole buffer, and the plain port's relays rely on TCP backpressure.
"""
