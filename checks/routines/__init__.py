"""Generated routines of an operator, performed on Hashslot and on redis-server. ``__main__.py`` has the usage."""
