"""Imports every module of this package that declares handlers, which puts them into the command table."""

import cluster.commands.management.acl
import cluster.commands.management.client_filters
import cluster.commands.management.cluster
import cluster.commands.management.cluster_events
import cluster.commands.management.cluster_migrations
import cluster.commands.management.cluster_scan
import cluster.commands.management.cluster_setslot
import cluster.commands.management.cluster_slot_stats
import cluster.commands.management.cluster_syncslots
import cluster.commands.management.command_logs
import cluster.commands.management.debug
import cluster.commands.management.help_texts
import cluster.commands.management.hot_keys
import cluster.commands.management.introspection
import cluster.commands.management.latency
import cluster.commands.management.lolwut
import cluster.commands.management.memory
import cluster.commands.management.migrate
import cluster.commands.management.modules
import cluster.commands.management.persistence
import cluster.commands.management.replication
import cluster.commands.management.server
