"""Random mutations of the core, which measure how well the tests find unknown bugs."""
