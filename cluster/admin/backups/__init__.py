"""``backup``: its moment, its plan and its files."""
