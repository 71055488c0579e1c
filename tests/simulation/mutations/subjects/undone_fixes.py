"""Each row undoes the fix of a data loss that a release has had, or has nearly had.

The script of a row is the shrunk one with which its generator has found it (../search.py).
"""

from tests.simulation.mutations.mutation import Mutation

_HEALTH = "cluster/gossip/failure_detection/health.py"
_REQUESTS = "cluster/store/replication/requests.py"
_HAS_ALL_WRITES = "if state.has_synchronised and any(0 < offset <= span.offset + 1 for span in spans):"

MUTATIONS = [
    Mutation(
        "import-in-doubt-drops-own-slots",
        "cluster/slots/imports.py",
        'self._spare_own_slots("The source has kept the slots")',
        'self._discard("The source has kept the slots")',
        "a master with files from an import deletes the keys of slots that it has served since",
        "dense-atomic-migrations",
    ),
    Mutation(
        "promoted-target-refuses-failover",
        _REQUESTS,
        _HAS_ALL_WRITES,
        "if False:",
        "the sender of FAILOVER stays a second master if a Sentinel has promoted its target first",
        "dense-sentinels",
    ),
    Mutation(
        "failover-counts-failed-command",
        _REQUESTS,
        _HAS_ALL_WRITES,
        "if state.has_synchronised and spans and 0 < offset <= state.second_repl_offset:",
        "the sender of FAILOVER follows a promoted replica on which one of its writes has failed",
        "dense-sentinels",
    ),
    Mutation(
        "failover-trusts-restarted-target",
        _REQUESTS,
        "if state.has_synchronised and any(",
        "if any(",
        "the same, after that replica has restarted as a master",
        "dense-sentinels",
    ),
    Mutation(
        "unknown-successor-ignored",
        "cluster/gossip/engine.py",
        "            health.note_unknown_owner(ctx, sender, update)\n",
        "",
        "a master that has forgotten its elected replica accepts writes until the ban ends",
        "dense-crashes",
    ),
    Mutation(
        "single-report-of-successor-ignored",
        _HEALTH,
        "if ctx.state.size > 2 else []",
        "if len(clock.unknown_owners) > 1 else []",
        "the same, while it reaches only one of the two masters that have elected that replica",
        "dense-crashes",
    ),
    Mutation(
        "handshake-keeps-master-serving",
        _HEALTH,
        "return 0 if is_open and is_due else",
        "return 0 if node.link is not None and node.link.is_accepted else",
        "a replaced master serves on if its proxy has ended during a handshake",
        "dense-passwords",
    ),
    Mutation(
        "proxied-replica-has-no-role",
        "cluster/extensions/bootstrap/reconciler.py",
        "if header.master_id == state.myself.node_id and node.master is None and not node.is_master:",
        "if False:",
        "durable writes begin without a replica that is joining through a proxy",
        "dense-replacements",
    ),
    Mutation(
        "no-position-after-aof-error",
        "cluster/node/durable/adapter.py",
        "        self.engine.files.process_ends(with_cluster=with_cluster)\n",
        "        if aof.state is AofState.ON and aof.last_write_ok:\n"
        "            self.engine.files.process_ends(with_cluster=with_cluster)\n",
        "a member whose append-only file has failed trusts older files after its shutdown",
        "dense-durable",
    ),
    Mutation(
        "unsynced-aof-directory-stays",
        "cluster/store/persistence/aof_directory.py",
        "MACHINE.files.rmdir(path)",
        "pass",
        "writes count as synced in a directory that a power cut can remove",
        "dense-restarts",
    ),
]
