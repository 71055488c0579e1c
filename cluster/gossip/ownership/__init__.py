"""Hash slot ownership: how a node resolves conflicting claims, and what it does when a slot changes its owner.

slot_config.py has the specification's rules for claims. my_role.py and peer_roles.py record who is a master or a
replica as a result. With the extensions, four records can name the owner of a slot. In order of precedence:

1. The migration ledger (cluster/slots/ledger.py), because it is replicated and saved with the keys. A promoted or
   restarted master gives up the slots that its ledger has granted.
2. The configuration of a durable shard, which the shard's majority decides. Its master answers a foreign claim with a
   greater epoch, unless the claimant got the slots while the shard was down (cluster/extensions/durability/slots.py).
3. Recent migrations (extensions/recent_migrations.py), because a claim sent before a migration can arrive after it.
4. Claims on the bus, of which the greater config epoch wins, as in Redis (slot_config.py).

The exception is a ledger from data files older than nodes.conf: slots that have returned since then stay, and the keys
of slots that have left are deleted (cluster/slots/stale_files.py).
"""
