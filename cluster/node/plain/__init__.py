"""The plain port, on which a shard looks like one server without cluster mode. Other parts ask ``server.plain``."""
