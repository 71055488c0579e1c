"""File helpers: atomic replacement (atomic_files.py), and decoding of text files that users edit (text_files.py)."""
