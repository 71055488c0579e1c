"""The rules of gossip that the Redis Cluster specification does not have.

* Handshakes and addresses: invitations.py, address_verification.py, own_address.py.
* Which members have proved a password: key_reports.py.
* One process for each node id: duplicates.py.
* Which replica may take over from a running master: persistence_levels.py, successors.py.
* Fewer saves in large clusters: deferred_saves.py.
* Records for the event history: promotions.py, causes.py.
"""
