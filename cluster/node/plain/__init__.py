"""The port for standalone clients (the plain port), on which a one-shard cluster looks like a standalone server.

The master serves these clients as ordinary sessions with ``is_plain`` set, and replicas proxy their connections to it.
Where a cluster client would get MOVED or CLUSTERDOWN, the connection is closed. The cluster bus is not involved.

* Entry point: port.py (``server.plain``, which is None while the port is disabled).
* Accepting and closing connections: admission.py, closing.py, roles.py, outage.py.
* Proxying: opening.py, relay.py and link_ports.py on the replica; proxied.py on the master.
* INFO and CONFIG GET: replies.py.
* Sentinel emulation: sentinel.py, sentinel_commands.py, sentinel_addresses.py; its connections and events in
  sentinel_clients.py, sentinel_events.py and sentinel_tap.py.

Other packages take part as follows:

* node/clients/ listens, hands over new connections, and polls the relays' sockets.
* node/execution/ allows cross-slot requests, SENTINEL, and unauthenticated Sentinel clients. It tests ``is_plain`` only
  after the normal check has failed, and reports a session's requests while ``suits_sentinel`` is set.
* HELLO, CLUSTER, SWAPDB, SORT, script flags and blocked clients consult ``Session.sees_cluster`` or ``is_plain``.
* The slot maps, the replication and migration adapters, the cron, shutdown and fault injection report their events.
* ``Settings.database_count`` enables multiple databases, also in the replication stream and the data files.
* admin/nodes/plain_shards.py keeps the CLI from splitting the shard or adding incompatible replicas.
"""
