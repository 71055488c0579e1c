"""The HTTP endpoints /metrics, /live and /ready.

A node imports this package only if ``metrics-port`` is set. monitoring/readiness.py decides the answer to /ready.

* HTTP: port.py, answers.py.
* Prometheus metrics: page.py, exporter.py, exporter_names.py, sentinel.py, own.py, last_backup.py.
"""
