"""The node's process: its shutdown, supervision, and settings of the operating system.

* Steps of the start (node/startup/): background.py, supervision.py, system_checks.py, imports.py.
* Shutdown: signals.py, shutdown.py, handover.py, running_queries.py.
* Process attributes: cpu_affinity.py, oom_score.py, proc_title.py.
* Diagnostics: crash_report.py, room_for_saves.py, watchdog.py.
"""
