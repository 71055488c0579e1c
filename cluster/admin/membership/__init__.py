"""The commands that create a cluster, and add, replace, remove and stop nodes.

- Creating and adding: ``create``, ``additions``, ``join``.
- Replacing: ``hand_over``, with ``hand_over_plan``, ``hand_over_differences``, ``hand_over_undo`` and ``successors``.
- Changing roles: ``switchover``, ``switchover_plan``.
- Removing: ``removal``, ``forget``, and ``shrink`` with ``shrink_plan`` and ``shrink_names``.
- Stopping and restarting: ``shutdown``, ``shutdown_plan``, ``rolling_restart``, ``rolling_restart_plan``.
- ``data_checks`` refuses changes that would lose keys, and ``read_back`` confirms the result.
"""
