"""The servers that a node can answer like (``compatible-with``), and every point in which they differ.

Code reads a row as ``settings.compat_mode.NAME``. A comment on the first line of each row, or above it,
describes the row. docs/reference/compatibility-table.md shows the main rows under the headings of the ``# --- title``
lines.
"""

from __future__ import annotations

from typing import Final, TypeVar

from cluster.base.compat.families import Family

REDIS_7_0: Final = "redis-7.0"
REDIS_8_0: Final = "redis-8.0"
VALKEY_9_1: Final = "valkey-9.1"

CompatModes = tuple[str, ...]
"""The names of the dialects that have a directive, a subcommand or a field, as a column in the tables of those."""
IN_ALL: Final[CompatModes] = (REDIS_7_0, REDIS_8_0, VALKEY_9_1)
IN_NEWER: Final[CompatModes] = (REDIS_8_0, VALKEY_9_1)
IN_REDIS: Final[CompatModes] = (REDIS_7_0, REDIS_8_0)
IN_REDIS_7: Final[CompatModes] = (REDIS_7_0,)
IN_REDIS_8: Final[CompatModes] = (REDIS_8_0,)
IN_VALKEY: Final[CompatModes] = (VALKEY_9_1,)

T = TypeVar("T")


class CompatMode:
    """The behaviour of one server, with a field for each difference."""

    def __init__(self, name: str) -> None:
        newer, redis_8, valkey = name != REDIS_7_0, name == REDIS_8_0, name == VALKEY_9_1
        self.name: Final = name

        # --- Names and versions
        self.server_name: Final = "valkey" if valkey else "redis"  # Server name.
        self.version: Final = self._pick("7.0.15", "8.0.6", "9.1.2")  # Server version.
        self.redis_version: Final = self._pick("7.0.15", "8.0.6", "7.2.4")  # Redis version in INFO.
        self.rewords_texts: Final = newer  # Errors and help use the newer wording.
        self.has_valkey_words: Final = valkey  # Errors, help and the log use Valkey's terms, such as "primary".
        # The `lazyfree-lazy-*` directives default to `yes`, and `repl-backlog-size` defaults to 10 MB.
        self.has_valkey_defaults: Final = valkey
        # Format in which hashes with expiring fields are saved.
        self.family: Final = Family.VALKEY if valkey else Family.REDIS

        # --- Additions disabled by `strict-compatibility`
        self.borrows_commands: Final = not newer  # The commands of Redis 8.0 are an addition.
        self.borrows_from_redis_8_8: Final = not valkey  # Commands and options of Redis 8.8 are an addition.
        self.has_scan_novalues: Final = newer  # The real server has HSCAN NOVALUES.
        self.xread_takes_plus: Final = newer  # The real server has the id `+` in XREAD.
        self.has_kill_maxage: Final = newer  # The real server has CLIENT KILL MAXAGE.
        self.has_shutdown_failover: Final = valkey  # The real server has SHUTDOWN FAILOVER.

        # --- Keys and strings
        # SET … IFEQ, which every mode has by default, remains available with `strict-compatibility yes`.
        self.has_ifeq: Final = valkey
        self.msetex_errors: Final = (  # MSETEX refuses a bad number of keys, and too few keys, with these errors.
            (b"ERR invalid numkeys value or out of range", b"ERR syntax error")
            if valkey
            else (b"ERR invalid numkeys value", b"ERR wrong number of key-value pairs")
        )
        self.set_skips_expired_value: Final = valkey  # SET with a past time deletes the key at once.
        self.counts_past_time_as_expiry: Final = valkey  # A deletion by a past time counts as an expiry.
        self.getex_checks_time_first: Final = valkey  # GETEX checks its time before the key.
        self.checks_bit_range_first: Final = newer  # BITCOUNT and BITPOS check the range before the key.
        self.bitcount_end_is_optional: Final = valkey  # BITCOUNT accepts a start position without an end position.
        self.shares_integers: Final = not valkey  # OBJECT REFCOUNT shows small integers as shared.
        self.embeds_with_key: Final = valkey  # The key counts towards the size limit of `embstr`.
        self.has_more_listpacks: Final = newer  # Small sets and lists have the encoding `listpack`.
        self.counts_sync_as_lazy: Final = redis_8  # A flush with SYNC also counts as lazy freeing.
        self.refuses_negative_cursor: Final = newer  # The scans refuse a negative cursor.
        self.scan_refuses_unknown_type: Final = valkey  # SCAN refuses an unknown TYPE.
        self.scan_peeks_at_type: Final = valkey  # SCAN TYPE leaves expired keys of other types alone.
        self.scan_explains_misplaced_option: Final = newer  # NOVALUES in the wrong scan has its own error.
        # HSCAN, SSCAN and ZSCAN obey COUNT even in a small collection, instead of returning all of it.
        self.scan_pages_small_collections: Final = not newer

        # --- Collections
        # The commands for expiring hash fields have Valkey's options and errors.
        self.has_valkey_field_grammar: Final = valkey
        self.hdel_skips_expired: Final = valkey  # HDEL does not count an expired field as deleted.
        self.has_short_doubles: Final = newer  # The score 1.1 is returned as `1.1`, not `1.1000000000000001`.
        self.zrank_has_options: Final = newer  # An unknown word after ZRANK's member is a syntax error.
        self.has_scan_noscores: Final = valkey  # ZSCAN has NOSCORES.
        self.has_polygons: Final = valkey  # GEOSEARCH has BYPOLYGON.
        self.has_short_coordinates: Final = redis_8  # Coordinates have the format of scores.
        self.no_such_geo_member: Final = (  # A search around a missing member fails with this error.
            b"ERR member {} does not exist" if valkey else b"ERR could not decode requested zset member"
        )

        # --- Slot imports
        self.counts_imported_keys: Final = valkey  # CLUSTER COUNTKEYSINSLOT counts the keys of an open import.

        # --- Streams
        # Reading or claiming entries for a consumer creates that consumer, or updates its `seen-time`, even if the
        # command finds no entries.
        self.notes_every_read_attempt: Final = newer
        self.shows_consumer_activity: Final = newer  # XINFO shows `inactive` and `active-time`.
        self.lag_needs_counter: Final = valkey  # XINFO never takes a stream's length for a group's lag.
        self.plus_finds_last_remaining: Final = not valkey  # The id `+` finds the last remaining entry.
        self.counts_history_as_change: Final = self._pick(True, False, True)  # Reading pending entries is a change.
        self.xsetid_names_top_item_first: Final = not newer  # XSETID checks the top item before deleted ids.
        self.xread_words: Final = self._pick(  # The error for an unbalanced XREAD has this text.
            (b"XREAD", b"an ID or '$'"), (b"'xread'", b"an ID, '+', or '$'"), (b"'xread'", b"an ID or '$'")
        )
        self.xreadgroup_words: Final = (  # The error for an unbalanced XREADGROUP has this text.
            (b"'xreadgroup'", b"an ID or '>'") if newer else (b"XREAD", b"an ID or '$'")
        )

        # --- Blocked clients
        self.pops_from_first_key: Final = newer  # A woken client pops from its first key that exists.
        self.retries_blocked_read: Final = newer  # A woken reader reads all of its streams again.
        self.wake_leaves_expired_key: Final = newer  # Waking a client does not delete an expired key.
        self.refuses_endless_timeout: Final = newer  # The end of a timeout must fit into 64 bits.
        self.counts_after_wait: Final = newer  # Statistics count a blocked command when its wait ends.

        # --- Connections
        # If a command causes a Pub/Sub or tracking message for its own client, the client gets the reply first.
        self.replies_first: Final = newer
        self.waits_for_own_writes: Final = newer  # WAIT omits what others wrote before the client's last command.
        # `client-query-buffer-limit` also counts the commands that are queued after MULTI.
        self.limits_whole_input: Final = newer
        # When `maxmemory` is reached, a client can still queue commands that need no memory, such as GET, after MULTI.
        self.queues_at_maxmemory: Final = newer
        self.not_in_transaction: Final = (  # MULTI refuses a forbidden command with this error.
            b"ERR Command '{name}' not allowed inside a transaction"
            if valkey
            else b"ERR Command not allowed inside a transaction"
        )
        self.has_client_capa: Final = valkey  # CLIENT LIST and CLIENT HELP show CAPA.
        self.has_more_client_filters: Final = valkey  # CLIENT LIST and CLIENT KILL take Valkey's filters.
        self.has_client_type_primary: Final = valkey  # The client type `master` is also called `primary`.
        self.has_later_client_help: Final = newer  # CLIENT HELP lists MAXAGE, SETINFO and NO-TOUCH.
        self.has_client_fields_of_7_4: Final = newer  # CLIENT LIST has the fields and flags of Redis 7.4.
        self.last_client_fields: Final = self._pick(  # A line of CLIENT LIST ends with these fields.
            "", " io-thread=0", " tot-net-in={0.received_bytes} tot-net-out={0.sent_bytes} tot-cmds={0.commands_run}"
        )

        # --- Users
        self.acl_repeats_rules: Final = newer  # ACL LIST shows rules as given, not in a canonical form.
        self.acl_has_database_rules: Final = valkey  # Rules can name databases with `db=`.
        self.acl_sanitizes_at_first: Final = newer  # A new user has the flag `sanitize-payload`.
        self.acl_shows_sanitizing: Final = not valkey  # ACL LIST and ACL GETUSER show `sanitize-payload`.
        self.acl_errors_name_user: Final = newer  # NOPERM errors name the user.
        self.acl_load_keeps_clients: Final = newer  # After ACL LOAD, a client stays connected if its user still exists.
        self.acl_log_has_ids: Final = newer  # Entries of ACL LOG have an id and timestamps.
        self.acl_hides_names: Final = newer  # Logs hide the names in ACL DELUSER and ACL GETUSER.

        # --- Scripts
        # Scripts can use the name `server` as well as `redis`, as in `server.call`.
        self.has_server_api: Final = valkey
        self.scripts_have_clock: Final = newer  # Scripts have `os.clock`.
        self.has_script_show: Final = valkey  # SCRIPT HELP lists SHOW.
        # The script cache keeps at most this many scripts from EVAL (0: no limit).
        self.eval_scripts_max: Final = 500 if newer else 0
        self.time_stands_still_in_scripts: Final = newer  # TIME is frozen during a script.
        # A script may pass BLOCK to XREAD and XREADGROUP, which then reply without blocking.
        self.xread_takes_block_in_scripts: Final = newer
        self.tracks_declared_keys: Final = not newer  # Client-side caching also tracks the declared keys.
        self.ignores_case_of_engine: Final = valkey  # A shebang may name the engine in capitals.
        self.scripts_name_unknown_subcommand: Final = valkey  # An unknown subcommand has its own error.
        self.scripts_explain_cluster_refusals: Final = redis_8  # Each refusal of a slot has its own error.
        self.unknown_engine: Final = (  # A shebang with an unknown engine fails with this error.
            b"Could not find scripting engine '%b'" if valkey else b"Unexpected engine in script shebang: #!%b"
        )
        self.script_error_place: Final = (  # The error of a script ends with this text.
            b" script: on %(source)b:%(line)b." if valkey else b" script: %(name)b, on %(source)b:%(line)b."
        )
        self.odd_script_failure: Final = (  # A script that fails without a proper error gets this one.
            b"ERR Error running script, %(text)b" if valkey else b"ERR Error running script %(name)b, %(text)b"
        )

        # --- Administration
        self.config_get_sorts: Final = valkey  # CONFIG GET sorts the names.
        self.hidden_directive: Final = "aof-disable-auto-gc" if newer else ""  # CONFIG GET's patterns skip this too.
        self.word_before_version: Final = "Version" if valkey else "Redis"  # Version label in config errors.
        self.invalid_master_port: Final = (  # `replicaof` refuses a bad port with this error.
            "Invalid primary port" if valkey else "Invalid master port"
        )
        self.has_bgsave_cancel: Final = valkey  # BGSAVE has CANCEL.
        self.has_shutdown_safe: Final = valkey  # SHUTDOWN has SAFE.
        self.has_htstats_full: Final = newer  # DEBUG HTSTATS and HTSTATS-KEY take FULL.
        self.has_empty_set_of_subcommands: Final = not valkey  # COMMAND shows an empty set for no subcommands.
        self.reports_stack_on_sigalrm: Final = newer  # SIGALRM logs a stack trace without the watchdog.
        self.sentinel_config_takes_many: Final = newer  # SENTINEL CONFIG takes several parameters.

        # --- Statistics
        self.has_command_log: Final = valkey  # COMMANDLOG records large requests and replies.
        self.slowlog_uses_ids_while_off: Final = not newer  # A slow log of length 0 still uses up ids.
        self.slowlog_names_script_caller: Final = valkey  # The slow log names the caller of a script.
        self.latency_latest_columns: Final = 6 if valkey else 4  # Columns in LATENCY LATEST.
        self.shows_emptied_databases: Final = newer  # MEMORY STATS lists databases emptied without a flush.
        self.errors_above_limit: Final = self._pick(  # Handling of new error codes when `INFO errorstats` is full.
            "leave out", "stop counting", "count together"
        )
        self.expiring_hashes_field: Final = self._pick(  # `INFO keyspace` counts hashes with expiring fields here.
            "", ",subexpiry={}", ",keys_with_volatile_items={}"
        )

        # --- Replication and the append-only file
        self.propagates_pxat_unchanged: Final = newer  # SET with PXAT is propagated unchanged.
        self.getdel_may_unlink: Final = not newer  # Lazy freeing propagates GETDEL as UNLINK.
        self.restore_may_unlink: Final = newer  # Lazy freeing propagates an expired RESTORE as UNLINK.
        self.spop_may_unlink: Final = newer  # Lazy freeing propagates SPOP of all members as UNLINK.
        self.members_per_srem: Final = 1024 if newer else 1  # Members per SREM that SPOP propagates.
        self.selects_after_multi: Final = newer  # The first SELECT of a transaction follows its MULTI.
        self.pings_empty_stream: Final = valkey  # A master at offset 0 pings a new replica at once.
        self.counts_second_channels: Final = valkey  # `INFO replication` has `replicas_waiting_psync`.
        self.replica_type_field: Final = ",type=replica" if valkey else ""  # INFO adds this to a replica.

        # --- Commands in a cluster
        # MOVE is allowed in cluster mode even if `cluster-databases` is 1.
        self.has_cluster_databases: Final = valkey
        self.counts_unusable_databases: Final = not newer  # `databases` bounds an index in a cluster too.
        # SORT accepts patterns after BY and GET if their keys are in the same slot as the sorted key.
        self.sorts_by_pattern_of_one_slot: Final = newer
        self.has_keyslot_without_cluster: Final = valkey  # CLUSTER KEYSLOT works without a cluster.
        self.has_readonly_without_cluster: Final = valkey  # READONLY and READWRITE work without a cluster.
        self.takes_several_failover_modes: Final = valkey  # CLUSTER FAILOVER takes FORCE with TAKEOVER.
        self.replicates_setslot: Final = valkey  # CLUSTER SETSLOT has the option TIMEOUT, and waits for the replicas.
        self.setslot_refuses_myself: Final = valkey  # A node refuses to open a slot towards itself.
        self.forgets_twice: Final = newer  # CLUSTER FORGET accepts a node that is forgotten already.
        self.names_port_out_of_range: Final = valkey  # CLUSTER MEET has an error for a port out of range.
        self.invalid_meet_port: Final = (  # CLUSTER MEET refuses a non-numeric port with this error.
            b"ERR Invalid %b port specified: %b" if newer else b"ERR Invalid TCP %b port specified: %b"
        )
        self.closes_links_on_drop: Final = valkey  # DEBUG has CLOSE-CLUSTER-LINK-ON-PACKET-DROP.

        # --- Cluster status output
        self.sorts_replicas: Final = valkey  # CLUSTER SLOTS and CLUSTER REPLICAS sort replicas by id.
        self.replicas_show_open_slots: Final = valkey  # CLUSTER NODES shows open slots on a replica too.
        # CLUSTER SHARDS lists a failed master in the same shard as the node that has replaced it.
        self.groups_failed_master: Final = newer
        self.shows_shard_id: Final = valkey  # CLUSTER SHARDS has the id of each shard.
        self.shows_zone: Final = valkey  # HELLO, CLUSTER SLOTS and CLUSTER SHARDS show `availability-zone`.
        self.counts_failed_nodes: Final = valkey  # CLUSTER INFO counts failed nodes.
        self.counts_bus_bytes: Final = valkey  # CLUSTER INFO counts the bytes of the bus.
        self.has_myshardid: Final = newer  # CLUSTER HELP lists MYSHARDID.
        self.has_slot_stats: Final = valkey  # CLUSTER HELP lists SLOT-STATS.
        self.logs_node_names: Final = newer  # The log adds `cluster-announce-human-nodename` to ids.
        self.logs_empty_master: Final = valkey  # A master logs that its last slot has moved away.
        self.new_master_in_log: Final = (  # The log names a new master in this form.
            "node {node} in shard {shard}" if valkey else "{node}"
        )

        # --- The cluster bus
        # A node passes CLUSTER FORGET on to the other nodes by gossip. Nodes that run Redis 7.0 ignore that message.
        self.spreads_forget: Final = newer
        self.reporter_needs_slots: Final = valkey  # Only masters with slots report failures.
        self.ranks_replicas_by_id: Final = valkey  # Among equal replicas, the smaller id ranks first.
        self.closes_slots_by_gossip: Final = valkey  # A target takes a slot that its source gave away.
        # A node announces both its TLS port and its non-TLS port to the other nodes.
        self.announces_both_ports: Final = newer
        # In `nodes.conf`, further fields such as `tls-port=` follow a node's hostname.
        self.saves_node_name: Final = newer
        self.saves_whole_profile: Final = valkey  # `nodes.conf` also has client addresses and zones.

    def _pick(self, redis_7_0: T, redis_8_0: T, valkey_9_1: T) -> T:
        return (redis_7_0, redis_8_0, valkey_9_1)[IN_ALL.index(self.name)]


COMPAT_MODES: Final = {name: CompatMode(name) for name in IN_ALL}
