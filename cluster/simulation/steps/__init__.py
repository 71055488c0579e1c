"""The steps of which stories consist. table.py lists them, and ../story.py explains their words."""
