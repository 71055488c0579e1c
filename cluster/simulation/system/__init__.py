"""Simulated time, processes, disks and network. They stand behind cluster/machine, and know no protocol."""
