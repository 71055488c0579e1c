"""The tables of mutations. Each module has one subject and a list ``MUTATIONS``, and needs no entry elsewhere."""
