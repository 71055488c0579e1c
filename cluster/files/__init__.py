"""File helpers: atomic replacement, and decoding of text files that users edit."""
