"""The simulation of whole moves of slots: their adapter, faults and scenarios."""
