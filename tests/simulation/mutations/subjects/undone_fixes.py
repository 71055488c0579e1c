"""Each row undoes the fix of a data loss that a release has had, or has nearly had.

Where a later design has replaced the fixed code, the row removes the rule that prevents the same loss today. A row's
script is a shrunk one that fails with it. A row names a test if no generated script is known to find it.
"""

from tests.simulation.mutations.mutation import Mutation

_HEALTH = "cluster/gossip/failure_detection/health.py"
_OWN_FILES = "cluster/node/data_set/records/own_files.py"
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
        9001,
        script="""
            set failover-behavior hashslot; set appendonly no; set save 1 1; set cluster-allow-replica-migration no
            cluster 2 2; clients log strings; burst 60 20; wait 24; migrate node0 every-slot
            until-move export:recording-grant 500; name source =s; name target =m; name replica-of-m =r; wait 0
            send r SAVE; cut-power r; until-move end 3000; burst 60 20; wait 21; migrate s slot3; until-move end 3000
            send m CLIENT PAUSE 1000; start r; until r ready; wait 300; kill m; send r CLUSTER FAILOVER TAKEOVER
            burst 1500 200; wait 1500; heal
        """,
    ),
    Mutation(
        "promoted-target-refuses-failover",
        _REQUESTS,
        _HAS_ALL_WRITES,
        "if False:",
        "the sender of FAILOVER stays a second master if a Sentinel has promoted its target first",
        "dense-sentinels",
        9007,
        script="""
            set failover-behavior hashslot; set appendonly no; set save 3 1; servers 2; watch 3; clients log strings
            name master0 =m; name any-replica =r; burst 60 20; wait 46; send m FAILOVER TO ip:r 6379 TIMEOUT 1000
            until m replica; wait 3; send r REPLICAOF NO ONE; wait 200; expect m not-master
        """,
    ),
    Mutation(
        "failover-counts-failed-command",
        _REQUESTS,
        _HAS_ALL_WRITES,
        "if state.has_synchronised and spans and 0 < offset <= state.second_repl_offset:",
        "the sender of FAILOVER follows a promoted replica on which one of its writes has failed",
        "dense-sentinels",
        810022,
        script="""
            set appendonly no; servers 2; watch 1; clients log; name master0 =m; name any-replica =r
            lack-command r APPEND 80; burst 60 20; wait 40; writes off; wait 10
            send m FAILOVER TO ip:r 6379 FORCE TIMEOUT 200; send r REPLICAOF NO ONE
        """,
    ),
    Mutation(
        "failover-trusts-restarted-target",
        _REQUESTS,
        "if state.has_synchronised and any(",
        "if any(",
        "the same, after that replica has restarted as a master",
        "dense-sentinels",
        810000,
        script="""
            set appendonly no; servers 2; watch 1; clients log; name master0 =m; name any-replica =r
            lack-command r APPEND 80; burst 60 20; wait 40; writes off; wait 10
            send m FAILOVER TO ip:r 6379 FORCE TIMEOUT 200; stop r SAVE; set r replicaof no one
        """,
    ),
    Mutation(
        "unknown-successor-ignored",
        "cluster/gossip/engine.py",
        "            health.note_unknown_owner(ctx, sender, update)\n",
        "",
        "a master that has forgotten its elected replica accepts writes until the ban ends",
        "dense-crashes",
        7000,
        script="""
            set failover-behavior default; set appendonly no; set cluster-node-timeout 1000
            set cluster-blacklist-ttl 12; buffers 512; cluster 2 1 1; clients log two-writers; name master0 =m
            name replica0 =r; burst 60 20; wait 53; send m CLUSTER FORGET id:r; wait 300; end-proxy m
            until r master 3500; burst 600 300; wait 600; repair-network; cut m node1; thaw m; wait 3500; burst 60 20
            wait 23; end-faults; introduce nodes
        """,
    ),
    Mutation(
        "single-report-of-successor-ignored",
        _HEALTH,
        "if ctx.state.size > 2 else taken_over",
        "if len(clock.unknown_owners) > 1 else []",
        "the same, while it reaches only one of the two masters that have elected that replica",
        "dense-crashes",
        9008,
        script="""
            set failover-behavior default; set appendonly no; set cluster-node-timeout 2000
            set cluster-blacklist-ttl 12; buffers 512; cluster 2 1 1; clients log queue; name master0 =m
            name replica0 =r; burst 60 20; wait 58; send m CLUSTER FORGET id:r; wait 0; partition m; until r master 3500
            burst 600 300; wait 600; repair-network; cut m node2; thaw m; wait 3500
        """,
    ),
    Mutation(
        "handshake-keeps-master-serving",
        _HEALTH,
        "return 0 if is_open and is_due else",
        "return 0 if node.link is not None and node.link.is_accepted else",
        "a master serves on until the node timeout if its proxy has ended during a handshake",
        "dense-passwords",
        test="tests/simulation/test_early_elections.py::"
        "test_a_master_whose_proxy_vanishes_during_a_handshake_stops_serving",
    ),
    Mutation(
        "proxied-replica-has-no-role",
        "cluster/extensions/bootstrap/reconciler.py",
        "if header.master_id == state.myself.node_id and node.master is None and not node.is_master:",
        "if False:",
        "durable writes begin without a replica that is joining through a proxy",
        "dense-replacements",
        810001,
        script="""
            hide-callers; form 3 2; call-operator; name master-of-any-replica =m; name replica-of-m =r
            switch-until-accepted m no; wait 97; kill r; erase r; start r; until r in-sync 3000; switch m yes; wait 300
        """,
    ),
    Mutation(
        "replacement-promotes-itself",
        "cluster/extensions/bootstrap/replacements.py",
        "    if master.slots and not shard.is_durable:\n",
        "    if False:\n",
        "two replacement nodes take the same slots in a partial partition",
        "dense-replacements",
        test="tests/simulation/test_members_lost_disks.py::"
        "test_two_replacements_that_cannot_reach_each_other_get_the_slots_by_one_election",
    ),
    Mutation(
        "first-history-not-in-aof",
        "cluster/node/data_set/records/history_tracker.py",
        "self._server.replication.feed.backlog is not None or bool(self.loaded.ancestors)",
        "bool(self.loaded.ancestors)",
        "after a power cut, a master's first append-only file has no history, so that it does not refill",
        "dense-restarts",
        840025,
        script="""
            set busy-reply-threshold 30; servers 2; clients log; name node0 =m; wait 44; set m appendonly no
            cut-power m; heal; set m appendonly yes; burst 60 20; wait 56; stop m; start m
        """,
    ),
    Mutation(
        "no-position-after-aof-error",
        "cluster/node/durable/adapter.py",
        "        self.engine.files.process_ends(with_cluster=with_cluster)\n",
        "        if aof.state is AofState.ON and aof.last_write_ok:\n"
        "            self.engine.files.process_ends(with_cluster=with_cluster)\n",
        "a member whose append-only file has failed trusts older files after its shutdown",
        "dense-durable",
        7003,
        script="""
            set failover-behavior hashslot; set appendfsync no; cluster 3:yes; clients log; name master0 =m
            name replica0 =r; name replica0b =s; burst 60 20; wait 32; send nodes BGREWRITEAOF; wait 6; copy-folder r
            cut m s; burst 60 20; wait 56; slow-save r 300; fail-call r sync error; burst 60 20; wait 16; partition m
            stop r FORCE; lose-unsynced r; put-back-after-shutdown r; start r; wait 1300
        """,
    ),
    Mutation(
        "unsynced-aof-directory-stays",
        "cluster/store/persistence/aof_directory.py",
        "if is_new or not self.manifest.files:",
        "if is_new:",
        "writes count as synced in a directory that a power cut can remove",
        "dense-restarts",
        820036,
        script="""
            servers 1; clients log; name node0 =m; unordered-disk nodes; wait 40; stop m; erase m volume
            fail-call m sync error 0; start m
        """,
    ),
    Mutation(
        "first-save-without-record",
        _OWN_FILES,
        "if is_due and not self.was_snapshot_replaced():",
        "if False:",
        "a master that crashes at the end of its first save takes that snapshot for Redis's, and does not refill",
        "dense-restarts",
        10000,
        script="""
            set failover-behavior default; set appendonly no; servers 2; clients log; name node0 =m
            crash-later m 5 process; burst 30 15; send m BGSAVE; until m child-end 200; burst 20 15; wait 2; cut-power m
            start m; heal
        """,
    ),
    Mutation(
        "first-save-replaces-shared-record",
        _OWN_FILES,
        "if is_due and not self.was_snapshot_replaced():",
        "if is_due:",
        "a master that crashes in its first save takes its replica's snapshot in a shared directory for a backup",
        "dense-restarts",
        830000,
        script="""
            set appendonly no; servers 2 one-directory; clients log; name node0 =m; send node1 BGSAVE
            until node1 no-child 200; crash-later m 5 process; send m SAVE
        """,
    ),
    Mutation(
        "failed-update-removes-record",
        _OWN_FILES,
        "self._is_on_disk = may_stay or not self._is_outdated",
        "self._is_on_disk = not self._is_outdated",
        "a master that crashes after one failed update of its file record does not refill",
        "dense-restarts",
        0,
        script="""
            set failover-behavior default; set appendonly no; servers 2; clients log; name node0 =m; send m SAVE
            burst 30 10; wait 20; fail-call m write error 1; send m SAVE; burst 30 10; wait 20; kill m; start m
        """,
    ),
    Mutation(
        "removed-record-returns-late",
        _OWN_FILES,
        "        if not self._is_on_disk:  # Also if",
        "        elif not self._is_on_disk:  # Also if",
        "a master that crashes within a tick of two failed updates does not refill",
        "dense-restarts",
        0,
        script="""
            set failover-behavior default; set appendonly no; servers 2; clients log; name node0 =m; send m SAVE
            burst 30 10; wait 20; fail-call m write error 1; fail-call m write error 1; send m SAVE; burst 30 10
            wait 20; until m failed-call 200; kill m; start m
        """,
    ),
    Mutation(
        "dead-link-hides-replica",
        "cluster/node/data_set/refill/caller.py",
        "if is_due and self.awaits_master",
        "if False and self.awaits_master",
        "after a power cut, a master does not refill from a replica that waits for a reply on the dead connection",
        "dense-restarts",
        3074,
        script="""
            set appendonly no; servers 2; clients log; name master0 =m; send m SAVE; copy-folder m; burst 60 20; wait 30
            freeze m; send node1 CLIENT KILL TYPE master; wait 30; cut-power m; put-back m data
        """,
    ),
    Mutation(
        "takeover-hides-replica",
        "cluster/store/replication/refill.py",
        "        return slots != 0",
        "        return False",
        "an empty master whose epoch beats a takeover erases the promoted replica",
        "dense-atomic-migrations",
        3023,
        script="""
            set appendonly no; set save ''; cluster 2 1; clients log; name node0 =m; name replica-of-m =r; burst 60 20
            wait 60; writes off; partition r; send m CLUSTER BUMPEPOCH; wait 20; send node1 CLUSTER BUMPEPOCH; wait 20
            send m CLUSTER BUMPEPOCH; kill m; send r CLUSTER FAILOVER TAKEOVER; kill node1; repair-network; wait 1100
            start m; wait 300
        """,
    ),
    Mutation(
        "moved-slot-drops-import",
        "cluster/slots/imports.py",
        "if orphans := self._inference.orphans():",
        "if orphans := 0:",
        "a master with files from an import drops the keys of all its slots, although only one has another owner",
        "dense-atomic-migrations",
        3010,
        script="""
            set failover-behavior default; set appendonly no; set save ''; set cluster-allow-replica-migration no
            cluster 2 2; clients log two-writers; call-operator; burst 60 20; wait 52; migrate node0 every-slot
            until-move export:granted 500; name source =s; name target =m; name replica-of-m =r; wait 4; send r SAVE
            lose-unsynced r; until-move end 3000; burst 60 20; wait 59; migrate s slot2; until-move end 3000
            send m CLIENT PAUSE 1000; start r; until r ready; wait 0; kill m; send r CLUSTER FAILOVER TAKEOVER
            burst 1500 200
        """,
    ),
    Mutation(
        "shared-record-lacks-master",
        _OWN_FILES,
        "        self._enter_shared_record()\n",
        "",
        "a master that crashes right after a save in its replica's directory takes its own snapshot for a backup",
        "dense-restarts",
        386,
        script="""
            set appendonly no; servers 2 one-directory; clients log; name node0 =m; crash-later m 8 process
            burst 30 15; send m BGSAVE; until m no-child 200
        """,
    ),
    Mutation(
        "old-answer-hides-replica",
        "cluster/node/data_set/refill/starting_master.py",
        "age_ms=now_ms - asked_ms",
        "age_ms=0",
        "a master that has waited for a silent replica passes over another one, because of an outdated answer",
        "dense-restarts",
        600071,
        script="""
            servers 3; clients log wait; name master0 =m; name replica-of-m =r; burst 60 20; wait 15; cut-power m
            start m; slow-down 20; wait 114; partition r; until m serving 12000
        """,
    ),
    Mutation(
        "missed-rollback-hides-replica",
        "cluster/node/data_set/records/history_tracker.py",
        "            self._stream.clear_replication_id2()",
        "            pass",
        "a master never refills from a replica that has missed its rollback, and has then resynced partially",
        "dense-restarts",
        600076,
        script="""
            set appendonly no; servers 2; clients log; name node0 =m; burst 60 20; wait 40; writes off; wait 20
            send m SAVE; lock-out node1; send m SET other 1; stop m NOSAVE; start m; until m serving; kill m
            start m; let-in node1; until m serving 5000; wait 1100; writes on; burst 60 20; wait 40; kill m
        """,
    ),
    Mutation(
        "replaced-target-ends-import",
        "cluster/gossip/ownership/extensions/open_slots.py",
        " or state.is_down:",
        ":",
        "a replaced master completes its old import under a new epoch, and so wins back its shard without the keys",
        test="tests/simulation/test_key_by_key_migration.py"
        "::test_replaced_target_that_restarts_does_not_complete_its_import_and_win_back_its_shard",
    ),
    Mutation(
        "refill-drops-returned-slot",
        "cluster/node/cluster_mode.py",
        "if server.data.refill.source is not None:",
        "if False:",
        "a master with an old nodes.conf deletes the refilled keys of a slot that has returned to its shard",
        test="tests/simulation/test_missed_migration.py"
        "::test_refill_keeps_the_keys_of_a_returned_slot_whose_migrations_are_not_in_the_ledger",
    ),
]
