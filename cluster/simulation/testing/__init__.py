"""Implements ``hashslot.simulate``, which runs an application's test under the faults of many seeds.

- ``search`` tries the seeds and shrinks their failures. ``leaks`` examines their requests.
- ``runs`` explains a failure by one of the common ``causes`` or by ``suspects``, and ``report`` prints that.
- ``stage`` is one run, with its ``servers``, ``traffic``, ``logs`` and ``endings``.
- ``provider`` imitates managed failover.
- ``plans`` chooses the faults, ``faults`` injects them, and ``steps`` has those that target the application.
- ``recovery`` has the faults that change the topology or last long, and ``membership`` adds and removes their servers.

See docs/reference/simulated-tests.md.
"""
