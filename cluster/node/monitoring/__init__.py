"""Monitoring for operators: INFO, the log, SLOWLOG and LATENCY.

* Statistics: info.py, error_codes.py, slow_log.py, hot_keys.py, latency_monitor.py, stalls.py.
* Server log: log.py, log_wording.py, exception_log.py, failed_requests.py.
* CLUSTER EVENTS: event_log.py, event_file.py. CLUSTER MONITOR: bus_monitor.py.
* Whether the node is ready for clients: readiness.py.
"""
