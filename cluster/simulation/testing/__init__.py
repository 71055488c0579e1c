"""The search behind ``hashslot.simulate``: a test of an application, run with the faults of many seeds."""
