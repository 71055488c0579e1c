"""Failure detection: heartbeats, the PFAIL and FAIL flags, and whether this node may serve queries.

* Redis's mechanism: heartbeats.py schedules pings, and failure_detector.py sets and clears PFAIL and FAIL.
* Detection before the node timeout: crashes.py for a dead process, unresponsive_hosts.py for a dead machine.
* This node's own availability: health.py computes ``cluster_state``, using quorum_check.py and reverse_pings.py.
"""
