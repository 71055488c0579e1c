"""A checkout that saves an address on the master, and reads it for the next page from a replica. It uses valkey-py."""

import contextlib
import os
import time

import valkey


def load(replica, master, version):
    """Return the address. The bug: the replica may not have the last write yet."""
    return replica.hget("address", "street")


def load_version(replica, master, version):
    """Return the address in the session's version, or None. After a failover, even the master may lack that version."""
    for server in (replica, master):
        street, stored = server.hmget("address", "street", "version")
        if int(stored or 0) >= version:
            return street
    return None


def session(load, replica_url, streets):
    """Save each street, and yield the street that the next page shows. After an error, submit the form again."""
    master = valkey.from_url(os.environ["REDIS_URL"], decode_responses=True, socket_timeout=1)
    replica = valkey.from_url(replica_url, decode_responses=True, socket_timeout=1)
    for version, street in enumerate(streets, 1):
        shown = None
        while shown is None:
            time.sleep(0.1)
            with contextlib.suppress(valkey.ValkeyError):
                master.hset("address", mapping={"street": street, "version": version})
                time.sleep(0.05)  # The browser follows a redirection.
                shown = load(replica, master, version)
        yield shown
