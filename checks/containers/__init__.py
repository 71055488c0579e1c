"""Runs the images and the Compose files on a Docker engine: ``make test-containers``.

``workspace`` owns all that the check creates, and ``desktop`` is a host that reaches only published ports. The parts
are in ``commands``, ``limits``, ``full_shard``, ``clusters`` and ``guide``, and ``writers`` counts acknowledged writes.
"""
