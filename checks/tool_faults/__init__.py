"""The commands of ``redis-cluster-cli`` that change or list data, on real processes, while one node has a fault.

A run must end with all data and exit status 0, or with a named cause, exit status 1 and no data lost.
``__main__.py`` is the runner, ``runs.py`` the checker, ``jobs.py`` the commands and ``faults.py`` the faults.
"""
