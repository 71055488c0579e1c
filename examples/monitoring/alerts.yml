# Prometheus alerting rules. They expect one scrape job per cluster, with a name that begins with "hashslot".
# docs/how-to/monitor.md has the steps.
groups:
  - name: hashslot
    rules:
      - alert: NodeDown
        expr: up{job=~"hashslot.*"} == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The node does not answer."}
      - alert: NodeNotReady
        expr: hashslot_ready == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The node is not ready. Its /ready names the reason."}
      - alert: ClusterDown
        expr: redis_cluster_state == 0
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The node refuses queries. Run redis-cluster-cli doctor."}
      - alert: ClusterNotFormed
        expr: hashslot_forming == 1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The node is waiting for members. CLUSTER INFO names them."}
      - alert: DurableShardInTrouble
        expr: hashslot_durable_state{state!="ok"} == 1
        for: 30s
        labels: {severity: critical}
        annotations: {summary: "The durable shard refuses queries on this node, or the node's disk is failing."}
      - alert: DurableMemberSilent
        expr: max by (job) (hashslot_durable_silent_members) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A durable shard survives fewer failures. Start or replace the member."}
      - alert: ReplicaDisconnected
        expr: redis_master_link_up == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "The replica has no link to its master."}
      - alert: ReplicaBehind
        expr: hashslot_replica_lag_bytes{slave_state="online"} > 64 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A replica cannot keep up with this master."}
      - alert: MasterWithoutReplica
        expr: redis_connected_slaves == 0 and on (job, instance) redis_instance_info{role="master"}
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "No replica can take over."}
      - alert: UnplannedFailover
        expr: increase(hashslot_failovers_total{cause!~"command|planned-stop|restore|even-zones"}[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "This node has replaced a master. Run redis-cluster-cli history."}
      - alert: WritesLost
        expr: increase(hashslot_lost_writes_total[1h]) > 0
        labels: {severity: critical}
        annotations: {summary: "A failover has lost writes. Run redis-cluster-cli lost-writes."}
      - alert: KeysErased
        expr: hashslot_kept_files_with_missing_keys > 0
        labels: {severity: critical}
        annotations: {summary: "The cluster has dropped writes that a node had. Run redis-cluster-cli lost-writes."}
      - alert: KeysPossiblyErased
        expr: hashslot_kept_files_unverified > 0
        labels: {severity: warning}
        annotations: {summary: "A node has discarded data of unknown history. Run redis-cluster-cli lost-writes."}
      - alert: ShardLost
        expr: time() - (hashslot_shard_lost_timestamp_seconds > 0) < 24 * 3600
        labels: {severity: critical}
        annotations: {summary: "This node has taken over a shard without its keys. Run redis-cluster-cli history."}
      - alert: ShardEmptied
        expr: >-
          max by (job, first_slot, slots) (hashslot_shard_keys and on (job, instance) redis_uptime_in_seconds < 3600)
          < (max by (job, first_slot, slots) (max_over_time(hashslot_shard_keys[1h])) >= 100) / 10
        labels: {severity: critical}
        annotations: {summary: "A shard has lost nine tenths of its keys, and its master has just started."}
      - alert: MoveStuck
        expr: hashslot_open_moves > 0 or hashslot_open_slots > 0
        for: 2h
        labels: {severity: warning}
        annotations: {summary: "Slots have been migrating for two hours. Run redis-cluster-cli check."}
      - alert: MemoryNearlyFull
        expr: >-
          redis_memory_used_bytes / (redis_memory_max_bytes > 0) > 0.9
          unless on (job, instance) redis_instance_info{maxmemory_policy=~"allkeys-.*"}
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "The node will soon refuse writes."}
      - alert: RequestsRefused
        expr: sum by (job, instance, err) (increase(redis_errors_total{err=~"OOM|MISCONF|NOREPLICAS|BUSY"}[5m])) > 0
        labels: {severity: critical}
        annotations: {summary: "The node refuses requests with {{ $labels.err }}. Run redis-cluster-cli doctor."}
      - alert: ManyErrors
        expr: >-
          sum by (job, instance) (rate(redis_errors_total{err!~"MOVED|ASK|NOSCRIPT"}[5m]))
          > sum by (job, instance) (rate(redis_commands_processed_total[5m])) / 20
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "More than one request in twenty gets an error. INFO errorstats names them."}
      - alert: KeysEvicted
        expr: increase(redis_evicted_keys_total[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The node keeps evicting keys. Run redis-cluster-cli bigkeys --by prefix."}
      - alert: CommandsSlow
        expr: increase(redis_slowlog_last_id[5m]) > 30
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Slow commands keep delaying all clients of the node. Run redis-cluster-cli slowlog."}
      - alert: SaveFailed
        expr: redis_rdb_last_bgsave_status == 0 or redis_aof_last_write_status == 0
        labels: {severity: critical}
        annotations: {summary: "The node cannot write its files, and may refuse writes."}
      - alert: ClientsRejected
        expr: increase(redis_rejected_connections_total[5m]) > 0
        labels: {severity: warning}
        annotations: {summary: "The node has refused connections, usually for maxclients."}
      - alert: BackupOld
        expr: >-
          time() - max by (job) (hashslot_last_backup_timestamp_seconds) > 26 * 3600
          unless time() - (max by (job) (hashslot_restore_point_timestamp_seconds) > 0) < 26 * 3600
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "No node has recorded a backup in the last 26 hours."}
      - alert: RestorePointOld
        expr: time() - (max by (job) (hashslot_restore_point_timestamp_seconds) > 0) > 120
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "backup --follow has ended or is behind. Its output names the cause."}
      - alert: CertificateEndsSoon
        expr: hashslot_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations: {summary: "The node's certificate expires within 14 days."}
      - alert: BusLinksRefused
        expr: increase(redis_cluster_token_refusals[10m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "A peer lacks the password or the cluster-token. The log names its address."}
