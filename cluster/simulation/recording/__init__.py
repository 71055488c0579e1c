"""Records a simulation and renders it as an HTML trace viewer (docs/reference/trace-viewer.md).

- ``recorder`` observes a world and collects ``events``.
- ``links`` and ``conversations`` decode network traffic, with ``resp`` and ``texts``.
- ``lanes`` tracks the role of each machine, and ``faults`` the duration of faults.
- ``versions`` tracks the values of keys, in which ``anomalies`` finds lost and duplicated writes.
- ``page`` combines the data and the sources in ``browser/`` into one file.
"""
