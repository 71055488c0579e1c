"""The server process: connects command handlers and the sans-IO protocol engines to sockets, files and timers.

Start at server.py. ``Server`` holds all parts of a node, which reach one another through it and import it only as a
type. Each line below imports at run time only from the lines under it, which .importlinter checks::

    startup/                               the start and the end of the process
    server.py, cluster_mode.py             build the parts of a node, and those of cluster mode
    cron.py, config_changes.py             periodic jobs (Redis's serverCron); what CONFIG SET must update
    plain/, metrics/                       the ports for standalone clients and for HTTP
    failing_disk.py                        the failover after disk errors
    durable/, migration/, sharing/,        the adapters of the other engines
      sentinel/, bootstrap.py
    administrators.py, faults/             who may join the cluster; DEBUG FAULT
    data_set/, persistence/, replication/  the data set, its files and its replicas; these three import one another
    event_loop.py, conditions.py           Redis's beforeSleep; the cached state that request checks read
    execution/                             checks and dispatch of a request, and scripts
    clients/                               client sockets and sessions
    config/                                directives and the configuration file
    process/                               shutdown, supervision, settings of the operating system
    monitoring/                            INFO, the log, statistics
    memory/                                accounting and eviction
    peer_requests.py, failover_requests.py requests to other servers
    peer_commands.py, logins.py            the connection for such requests, and the password for each peer
    tls/                                   certificates and encrypted sockets
    timers.py, threads.py                  timers, and threads for blocking I/O
    time_slices.py, time_share.py          how long clients and background work may run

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
