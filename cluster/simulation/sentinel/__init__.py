"""The simulation of Sentinels, and its faults."""
