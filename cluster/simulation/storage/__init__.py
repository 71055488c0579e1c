"""Faults that hit a server while it writes or loads its files, and the judge of what it then starts with."""
