"""Deterministic simulation testing: real nodes and the real CLI on a simulated network, disks and clocks.

One seed determines the workload, the injected faults and all scheduling, so every failure can be replayed. See
docs/contributing/simulator.md.

- Running: ``world`` holds one simulation, ``script`` runs a scenario script in it, ``convergence`` decides whether the
  cluster has recovered, ``shrinking`` minimises a failing script, and ``__main__`` is the command line.
- Scripts: ``steps/`` and ``operator/`` implement the steps. ``generator`` builds random scripts from ``tables/``,
  and ``dense/`` those about one mechanism. ``scripts/`` has fixed ones. ``scenario`` and ``scenarios`` name them all.
- Environment: ``system/`` is the simulated operating system, ``machines/`` runs the programs on it, and ``clients/``
  generates load.
- Results: ``checkers/`` checks invariants, and ``recording/`` produces the HTML trace viewer.
- Users' applications: ``application/`` runs unmodified Python code, and ``testing/`` implements ``hashslot.simulate``.
- Large clusters: ``large/`` has lightweight nodes, and ``scale`` measures gossip and failover with them.
"""
