"""Accessors through which handlers read and modify a collection, whatever its encoding.

collection.py has the base class of hashes.py, lists.py, sets.py and sorted_sets.py.
"""
