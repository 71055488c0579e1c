"""The door to the collections: handlers get one object for a hash, list, set or sorted set, packed or not."""
