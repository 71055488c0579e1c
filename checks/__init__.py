"""Long checks on real processes: clusters under faults, operators' routines, backups and upgrades.

``make release`` runs them, and CHECKS.md holds their results.
"""
