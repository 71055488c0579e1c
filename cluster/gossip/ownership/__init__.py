"""Hash slot ownership: how a node resolves conflicting claims, and what it does when a slot changes its owner."""
