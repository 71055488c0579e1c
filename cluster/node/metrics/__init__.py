"""The HTTP endpoints /metrics, /live and /ready.

Except for readiness.py, a node imports this package only if ``metrics-port`` is set.

* HTTP: port.py, answers.py.
* Prometheus metrics: page.py, exporter.py, exporter_names.py, sentinel.py, own.py, last_backup.py.
* Readiness probe: readiness.py.
"""
