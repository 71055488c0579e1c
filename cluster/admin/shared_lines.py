"""The errors and warnings that ``redis-cli --cluster`` prints on standard output.

Scripts read these lines there, so the CLI prints them there too. All other errors and warnings go to standard error.

Taken from the calls of clusterManagerLogErr and clusterManagerLogWarn in redis-cli.c 7.0.15.
"""

from __future__ import annotations

import re
from typing import Final

SHARED_COMMANDS: Final = frozenset(
    {"create", "check", "info", "fix", "reshard", "rebalance", "add-node", "del-node", "call", "set-timeout", "import"}
)
"""The commands whose output follows redis-cli's."""

BEGINNINGS: Final = (
    "Node %s replied with error:",
    "Source %s replied with error:",
    "[ERR] Unable to load info for node ",
    "[ERR] No such node ID ",
    "[ERR] No such master ID ",
    "[ERR] Node %s is not configured as a cluster node.",
    "[ERR] Node %s is not empty. Either the node already knows other nodes",
    "[ERR] Node %s is not empty! Reshard data away and try again.",
    "[ERR] Nodes don't agree about configuration!",
    "[ERR] Not all %s slots are covered by nodes.",
    "[ERR] Sorry, can't connect to node ",
    "[WARNING] Node %s has slots in migrating state ",
    "[WARNING] Node %s has slots in importing state ",
    "[WARNING] The following slots are open: ",
    "[WARNING] Slot %s has %s owners:",
    "[WARNING] Some slaves are in the same host as their master",
    "[WARNING] Some slaves of the same master are in the same host",
    "Warning: %s node(s) may be unreachable",
    "ERR setting node-timeout for ",
    ">>> New node already contains functions",
    "*** ERROR: Invalid configuration for cluster creation.",
    "*** WARNING: %s claims to be slave of unknown node ID ",
    "*** New timeout set for ",
    "*** Target key exists",
    "*** Checking key values on both nodes...",
    "*** Replacing target keys...",
    "*** Found %s key(s) in both source node and target node having different values.",
    "*** Found keys about slot ",
    "*** Configuring %s as the slot owner",
    "*** Fixing open slots with ",
    "*** Fixing slots coverage with ",
    "*** The specified node (%s) is not known or not a master, please retry.",
    "*** It is not possible to use the target node as source node.",
    "*** Please fix your cluster problems before rebalancing",
    "*** No rebalancing needed! ",
    "*** No such master node ",
    "*** invalid input ",
    "*** Importing %s keys from DB ",
)
"""The beginnings of the lines. ``%s`` stands for one word."""

_NODE_ERROR: Final = r"\[ERR\] Node \S+ [A-Z]{3,}\b"  # The node's error reply follows, with its code word first.
_SHARED: Final = "|".join([_NODE_ERROR, *(re.escape(text).replace("%s", r"\S*") for text in BEGINNINGS)])
"""Compiled on first use, because most runs print no error."""


def is_shared(text: str) -> bool:
    """Return whether redis-cli prints this error or warning on standard output."""
    return re.match(_SHARED, text.lstrip("\n")) is not None
