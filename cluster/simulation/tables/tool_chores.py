"""The chores with the real tool, and the routines of the how-to pages. ../operator/ has their steps."""

from __future__ import annotations

from typing import Final

from cluster.simulation.tables.row import Chore

_BACKUP: Final = "ballast 0|0|0|0|0|0|0|0|0|0|0|1100; backup; hurry 300; wait 300..600"
_NEW_SHARD: Final = "add-node; reshard newcomer"
_KEY_BY_KEY: Final = "two-ordinary !blow !absence !aof-unsynced !counters !sessions"
"""As in Redis, a move key by key loses or revives keys if a master fails, or starts from older files. MIGRATE also
makes each expiry time a little later.
"""
_ALL_PRESENT: Final = "cluster !absence"
_BY_HAND: Final = "cluster !listed"
"""Nodes with a list of members add and replace each other without the tool."""
_ONE_MASTER: Final = "!sentinels|!blow"
"""Without cluster mode, the tool cannot know that Sentinels have replaced the master at its address."""
_ALONE: Final = "!blow !tool-blow !absence"
"""The chore has its own faults."""
_ONE_MORE_DOWN: Final = "!durable|aof-always|!blow"
"""With weaker files, a durable shard needs a takeover after two of its members were down."""


def _tool(steps: str, needs: str, weight: float, run_ms: int = 150, *, before: str = "", after: str = "") -> Chore:
    """Return a chore whose blows come in the first ``run_ms`` of a command, or after that has printed a text."""
    return Chore(steps, "tool", needs, weight, f"until-tool '{after}' 4000; wait 0..{run_ms}", before)


TOOL_CHORES: Final = {
    # Slots
    "reshard": _tool("reshard", "shards", 1.5, 350, before="ballast 0|0|60"),
    "reshard-key-by-key": _tool("reshard --key-by-key --pipeline 1|3|10", _KEY_BY_KEY, 5, before="ballast 0|80"),
    "rebalance": _tool("rebalance any-master 98|102", "shards", 0.6, 350),
    "fix-open-slot": _tool(
        "fix --pipeline 1|3|10", _KEY_BY_KEY, 4, before="ballast 0|80; abandon-move 1|2|3|4; hurry 200; wait 200"
    ),
    "fix-uncovered-slot": _tool("fix", _KEY_BY_KEY, 1.5, before="uncover"),
    "fix-stray-key": _tool("fix-stray-key", f"{_KEY_BY_KEY} two-shards", 3),
    # Nodes
    "add-replica": _tool("name any-node =old; add-node old add-node|meet; del-node old", _BY_HAND, 0.5, 400),
    "remove-replica": _tool(
        "del-node old", _BY_HAND, 0.5, 100, before="name any-node =old; add-node old add-node|add-node|meet"
    ),
    "add-shard": _tool(f"{_NEW_SHARD}; del-node newcomer --move-slots", f"{_BY_HAND} shards", 0.3, 400),
    "remove-shard": _tool("del-node newcomer --move-slots", f"{_BY_HAND} shards", 0.6, 400, before=_NEW_SHARD),
    "move-replica": _tool(
        "name any-replica =r; name master-of-r =home; replicate r any-master; replicate r home",
        f"{_BY_HAND} two-ordinary !durable !absence",
        0.5,
    ),
    "hand-over-node": _tool("hand-over any-master|any-node", f"{_BY_HAND} !absence", 0.7, 900),
    "replace-machine": _tool(
        "replace lost",
        f"{_BY_HAND} {_ONE_MORE_DOWN}",
        0.5,
        400,
        before="name any-spare-node =lost; kill lost; leave lost",
    ),
    # Restarts and settings
    "restart-in-turn": Chore(
        "restart-in-turn shard-of-any-master", needs=f"cluster|sentinels !absence {_ONE_MORE_DOWN}", weight=0.4
    ),
    "stop-and-start": _tool("shutdown", "cluster", 0.8, 600),
    "set-timeout": _tool("set-timeout", _ALL_PRESENT, 0.15, 60),
    "copy-config": _tool("copy-config any-node", _ALL_PRESENT, 0.15, 60),
    "examine": Chore("send any-node CONFIG SET maxmemory-samples 7; examine", needs=_ALL_PRESENT, weight=0.2),
    # Backups
    "backup": _tool("backup", "", 0.4, 80, before="ballast 0|0|60"),
    "restore": _tool(
        "restore --replace|--replace|--missing|--overwrite all|all|--match|--slots",
        _ONE_MASTER,
        1.2,
        40,
        before=_BACKUP,
        after="To restore",
    ),
    "restore-after-reshard": _tool("restore --replace", "shards", 0.4, before=f"{_BACKUP}; reshard"),
    "restore-without-option": _tool(
        "restore", _ONE_MASTER, 0.15, before=f"{_BACKUP}; writes off; flush masters; writes on"
    ),
    "restore-beside-cron": _tool(
        "meanwhile cron-backup Keys|Deleting|Restoring; restore --replace",
        _ONE_MASTER,
        0.4,
        before="backup --keep 1|2; wait 300",
    ),
    "import": _tool(
        "import 1 --copy| --replace|", f"{_ONE_MASTER} !maxmemory", 0.7, 80, before=_BACKUP, after="Importing"
    ),
    "import-cluster": _tool(
        "import 3 --copy| --replace|", "cluster !maxmemory", 0.1, before=_BACKUP, after="Importing"
    ),
    # Recoveries
    "lose-majority": Chore(
        "lose-peers any-member; take-over survivors; replace lost", needs=f"{_BY_HAND} durable {_ALONE}", weight=2
    ),
    "lose-majority-after-reshard": Chore(
        "name any-member =s; stop|kill s; leave s; reshard; lose-peers s; come-back s; take-over s; replace lost",
        needs=f"{_BY_HAND} durable shards files {_ALONE}",
        weight=12,
    ),
    "lose-fuller-majority": Chore(
        "name any-member =s; stop|kill s; leave s; hurry 300; wait 300; lose-peers s; come-back s;"
        "recover-and-return s 0|300|2500",
        needs=f"{_BY_HAND} durable aof {_ALONE}",
        weight=6,
    ),
    "lose-masters": Chore(
        "lose-masters; take-over survivors; replace lost", needs=f"{_BY_HAND} two-ordinary {_ALONE}", weight=2.5
    ),
    "write-back": Chore("write-back ordinary-masters 0|400", needs=f"votes !maxmemory {_ALONE}", weight=3),
    "bring-back": Chore(
        "name any-master =m; copy-folder m; hurry 300; wait 400; kill m; put-back m; start m; wait 300;"
        "bring-back --missing|--overwrite",
        # On the replica of a replica, lost-writes ends with "is not a master". It does not go up the chain.
        needs=f"replication !chain files {_ALONE}",
        weight=5,
    ),
}
"""The chores with the real tool. A row with many needs has a greater weight, because few episodes meet those."""
