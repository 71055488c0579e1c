"""Long checks on real processes: clusters under faults, an operator's routines, backups and job queues.

``make chaos`` runs most of them, and CHECKS.md holds their results.
"""
