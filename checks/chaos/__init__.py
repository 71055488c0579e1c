"""Real clusters under faults, with clients that notice a lost write or a stale read. See runs.py."""
