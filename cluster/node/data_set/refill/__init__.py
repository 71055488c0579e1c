"""A starting master loads the data of a replica that has more than its own files.

* starting_master.py (``server.data.refill``) asks the replicas, and download.py loads the data of the chosen one.
* source.py answers on the replica, and caller.py lets the master hear of it.
"""
