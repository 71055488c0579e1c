"""The four tables from which a seed draws its story: set-ups, workloads, operations and faults.

row.py explains a row and its weight, words.py the words in ``needs`` and ``gives``, and ../generator.py the drawing.
"""
