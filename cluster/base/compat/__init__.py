"""Compatibility modes: the differences between the Redis and Valkey versions that ``compatible-with`` selects.

table.py lists the differences, and wording.py translates error texts. families.py distinguishes Redis from Valkey, and
module_directives.py names the directives of Redis 8's modules.
"""
