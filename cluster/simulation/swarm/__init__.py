"""One simulation in which set-ups, workloads, chores and faults meet before one judge. Begin with stories.py."""
