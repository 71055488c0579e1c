"""Failure detection: heartbeats, the PFAIL and FAIL flags, and whether this node may serve queries."""
