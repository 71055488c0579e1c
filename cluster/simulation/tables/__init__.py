"""The four tables from which a seed draws its story: set-ups, workloads, chores and faults."""
