"""The simulated machines that run the real programs.

``node``, ``sentinel`` and ``cli`` run one program each. ``topologies`` starts whole deployments, and ``bus`` observes
and disturbs cluster bus messages. ``external_server`` has the servers outside the cluster under test.
"""
