"""``restore`` and ``import``, which write keys to a running target."""
