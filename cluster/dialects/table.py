"""The servers that a node can answer like (``compatible-with``), and every point in which they differ.

Code reads a row as ``settings.dialect.NAME``.
"""

from __future__ import annotations

from typing import Final, TypeVar

from cluster.dialects.families import Family

REDIS_7_0: Final = "redis-7.0"
REDIS_8_0: Final = "redis-8.0"
VALKEY_9_1: Final = "valkey-9.1"

Dialects = tuple[str, ...]
"""The names of the dialects that have a directive, a subcommand or a field, as a column in the tables of those."""
IN_ALL: Final[Dialects] = (REDIS_7_0, REDIS_8_0, VALKEY_9_1)
IN_NEWER: Final[Dialects] = (REDIS_8_0, VALKEY_9_1)
IN_REDIS: Final[Dialects] = (REDIS_7_0, REDIS_8_0)
IN_REDIS_7: Final[Dialects] = (REDIS_7_0,)
IN_REDIS_8: Final[Dialects] = (REDIS_8_0,)
IN_VALKEY: Final[Dialects] = (VALKEY_9_1,)

T = TypeVar("T")


class Dialect:
    """The behaviour of one server, with a field for each difference."""

    def __init__(self, name: str) -> None:
        newer, redis_8, valkey = name != REDIS_7_0, name == REDIS_8_0, name == VALKEY_9_1

        self.name: Final = name
        self.server_name: Final = "valkey" if valkey else "redis"
        self.version: Final = self._pick("7.0.15", "8.0.6", "9.1.2")
        self.redis_version: Final = self._pick("7.0.15", "8.0.6", "7.2.4")
        self.acl_load_keeps_clients: Final = newer
        self.acl_errors_name_user: Final = newer
        self.acl_shows_sanitizing: Final = not valkey
        self.acl_repeats_rules: Final = newer
        self.acl_has_database_rules: Final = valkey
        self.acl_sanitizes_at_first: Final = newer
        self.checks_bit_range_first: Final = newer
        """Whether BITCOUNT and BITPOS refuse a bad range before they look at the key."""
        self.bitcount_end_is_optional: Final = valkey
        self.has_later_client_help: Final = newer
        self.shows_zone: Final = valkey
        self.restore_may_unlink: Final = newer
        self.embeds_with_key: Final = valkey
        self.has_more_listpacks: Final = newer
        self.has_valkey_field_grammar: Final = valkey
        self.no_such_geo_member: Final = (
            b"ERR member {} does not exist" if valkey else b"ERR could not decode requested zset member"
        )
        self.has_polygons: Final = valkey
        self.has_short_coordinates: Final = redis_8
        self.hdel_skips_expired: Final = valkey
        """Redis counts a field as deleted that has expired but is still stored."""
        self.shares_integers: Final = not valkey
        self.scan_peeks_at_type: Final = valkey
        """Whether SCAN TYPE leaves keys of other types alone, even expired ones."""
        self.counts_unusable_databases: Final = not newer
        """True if ``databases`` limits the number of a database in cluster mode too."""
        self.counts_sync_as_lazy: Final = redis_8
        """Redis 8 frees in the background also for SYNC, if it can block the client."""
        self.acl_log_has_ids: Final = newer
        self.acl_dryrun_hides_names: Final = newer
        self.has_client_type_primary: Final = valkey
        """The names of client types, each with the value that Session.client_type returns."""
        self.has_more_client_filters: Final = valkey
        self.has_kill_maxage: Final = newer
        self.closes_links_on_drop: Final = valkey
        self.invalid_meet_port: Final = (
            b"ERR Invalid %b port specified: %b" if newer else b"ERR Invalid TCP %b port specified: %b"
        )
        self.names_port_out_of_range: Final = valkey
        self.has_keyslot_without_cluster: Final = valkey
        self.has_readonly_without_cluster: Final = valkey
        self.takes_several_failover_modes: Final = valkey
        self.replicas_show_open_slots: Final = valkey
        self.has_myshardid: Final = newer
        self.sorts_replicas: Final = valkey
        self.shows_shard_id: Final = valkey
        self.counts_failed_nodes: Final = valkey
        self.counts_bus_bytes: Final = valkey
        self.replicates_setslot: Final = valkey
        self.setslot_refuses_myself: Final = valkey
        self.has_cluster_databases: Final = valkey
        self.has_htstats_full: Final = newer
        """The newer servers take the option FULL. The statistics here are always complete."""
        self.has_empty_set_of_subcommands: Final = not valkey
        self.latency_latest_columns: Final = 6 if valkey else 4
        self.has_bgsave_cancel: Final = valkey
        self.has_shutdown_safe: Final = valkey
        self.has_shutdown_failover: Final = valkey
        self.time_stands_still_in_scripts: Final = newer
        self.has_script_show: Final = valkey
        self.members_per_srem: Final = 1024 if newer else 1
        self.spop_may_unlink: Final = newer
        self.sorts_by_pattern_of_one_slot: Final = newer
        self.has_short_doubles: Final = newer
        self.zrank_has_options: Final = newer
        """Whether a wrong word after the member of ZRANK is a syntax error. Otherwise it is one argument too many."""
        self.shows_consumer_activity: Final = newer
        self.notes_every_read_attempt: Final = newer
        """Whether a read or a claim that finds nothing creates the consumer, and counts as seeing it."""
        self.xread_takes_block_in_scripts: Final = newer
        self.counts_history_as_change: Final = self._pick(True, False, True)
        self.retries_blocked_read: Final = newer
        """Whether a woken client repeats its request. Otherwise it reads only the stream that woke it."""
        self.xread_takes_plus: Final = newer
        self.plus_finds_last_remaining: Final = not valkey
        """Whether the id ``+`` finds an earlier entry after the last one was deleted."""
        self.xread_words: Final = self._pick(
            (b"XREAD", b"an ID or '$'"), (b"'xread'", b"an ID, '+', or '$'"), (b"'xread'", b"an ID or '$'")
        )
        self.xreadgroup_words: Final = (b"'xreadgroup'", b"an ID or '>'") if newer else (b"XREAD", b"an ID or '$'")
        self.xsetid_names_top_item_first: Final = not newer
        """Whether XSETID names the top item for an id that is also below a deleted entry."""
        self.has_ifeq: Final = valkey
        self.counts_past_time_as_expiry: Final = valkey
        self.getex_checks_time_first: Final = valkey
        self.getdel_may_unlink: Final = not newer
        self.set_skips_expired_value: Final = valkey
        """Whether SET with a time in the past deletes the key at once, instead of storing an expired value."""
        self.propagates_pxat_unchanged: Final = newer
        self.family: Final = Family.VALKEY if valkey else Family.REDIS
        """The family for which a node writes expiring fields if the reader is unknown."""
        self.rewords_texts: Final = newer
        self.ranks_replicas_by_id: Final = valkey
        """True if, of two replicas with the same offset, the one with the smaller node id has the better rank."""
        self.forgets_twice: Final = newer
        """True if CLUSTER FORGET accepts a node that is removed already, as gossip may have done."""
        self.logs_node_names: Final = newer
        self.reporter_needs_slots: Final = valkey
        self.saves_node_name: Final = newer
        """None: a line has no fields after the hostname."""
        self.closes_slots_by_gossip: Final = valkey
        """True if a master closes a slot when CLUSTER SETSLOT NODE has reached only the other end."""
        self.spreads_forget: Final = newer
        self.announces_both_ports: Final = newer
        self.logs_empty_master: Final = valkey
        self.new_master_in_log: Final = "node {node} in shard {shard}" if valkey else "{node}"
        self.lag_needs_counter: Final = valkey
        """The function that returns the number of entries that a group has not read yet, or None if it is unknown."""
        self.has_client_fields_of_7_4: Final = newer
        self.has_client_capa: Final = valkey
        self.last_client_fields: Final = self._pick(
            "", " io-thread=0", " tot-net-in={0.received_bytes} tot-net-out={0.sent_bytes} tot-cmds={0.commands_run}"
        )
        self.invalid_master_port: Final = "Invalid primary port" if valkey else "Invalid master port"
        self.has_valkey_defaults: Final = valkey
        """The defaults that differ from those in Settings, by the name of the field."""
        self.hidden_directive: Final = "aof-disable-auto-gc" if newer else ""
        self.word_before_version: Final = "Version" if valkey else "Redis"
        self.config_get_sorts: Final = valkey
        self.not_in_transaction: Final = (
            b"ERR Command '{name}' not allowed inside a transaction"
            if valkey
            else b"ERR Command not allowed inside a transaction"
        )
        self.replies_first: Final = newer
        """Whether the messages that a command causes for its own client follow its reply."""
        self.limits_whole_input: Final = newer
        """Whether client-query-buffer-limit counts the queue of MULTI, and the read that completes a request."""
        self.counts_after_wait: Final = newer
        """Whether the statistics and the slow log get a blocked command only when its wait ends."""
        self.scripts_name_unknown_subcommand: Final = valkey
        self.tracks_declared_keys: Final = not newer
        self.scripts_explain_cluster_refusals: Final = redis_8
        self.script_error_place: Final = (
            b" script: on %(source)b:%(line)b." if valkey else b" script: %(name)b, on %(source)b:%(line)b."
        )
        self.odd_script_failure: Final = (
            b"ERR Error running script, %(text)b" if valkey else b"ERR Error running script %(name)b, %(text)b"
        )
        self.eval_scripts_max: Final = 500 if newer else 0
        """The most scripts of EVAL in the cache; 0: no limit. Scripts of SCRIPT LOAD always stay."""
        self.has_command_log: Final = valkey
        self.shows_emptied_databases: Final = newer
        """True if MEMORY STATS has a database that has lost its keys in another way than by a flush."""
        self.errors_above_limit: Final = self._pick("left out", "stop the counting", "counted together")
        self.expiring_hashes_field: Final = self._pick("", ",subexpiry={}", ",keys_with_volatile_items={}")
        self.has_valkey_words: Final = valkey
        self.slowlog_uses_ids_while_off: Final = not newer
        self.slowlog_names_script_caller: Final = valkey
        self.reports_stack_on_sigalrm: Final = newer
        """Whether an operator gets a stack trace by sending SIGALRM, also without the watchdog."""
        self.sentinel_config_takes_many: Final = newer
        self.counts_second_channels: Final = valkey
        self.replica_type_field: Final = ",type=replica" if valkey else ""
        self.selects_after_multi: Final = newer
        """Whether the first SELECT of a transaction stands inside of it."""
        self.has_server_api: Final = valkey
        self.scripts_have_clock: Final = newer
        self.unknown_engine: Final = (
            b"Could not find scripting engine '%b'" if valkey else b"Unexpected engine in script shebang: #!%b"
        )
        self.ignores_case_of_engine: Final = valkey
        self.wake_leaves_expired_key: Final = newer
        self.pops_from_first_key: Final = newer
        """Whether a woken client pops from the first of its keys that exists, and not from the one that woke it."""
        self.refuses_endless_timeout: Final = newer
        """Whether the end of a timeout must fit into 64 bits."""
        self.borrows_commands: Final = not newer
        self.has_scan_noscores: Final = valkey
        """The options that leave the values out, each with its command."""
        self.has_scan_novalues: Final = newer
        self.scan_explains_misplaced_option: Final = newer
        self.refuses_negative_cursor: Final = newer
        self.scan_refuses_unknown_type: Final = valkey
        self.scan_pages_small_collections: Final = not newer
        self.has_slot_stats: Final = valkey
        self.saves_whole_profile: Final = valkey

    def _pick(self, redis_7_0: T, redis_8_0: T, valkey_9_1: T) -> T:
        return (redis_7_0, redis_8_0, valkey_9_1)[IN_ALL.index(self.name)]


DIALECTS: Final = {name: Dialect(name) for name in IN_ALL}
