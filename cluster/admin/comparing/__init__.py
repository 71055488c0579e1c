"""``compare``, which tells whether two data sets are equal while clients write. It only reads.

``command`` opens the two ``sides`` and reports the result. ``scan`` looks each key of either side up in the other, and
collects the ones that disagree. ``suspects`` looks at these again, because a client may just have written them.
``pairs`` reads both sides at one moment, ``lookups`` sends the commands, and ``states`` tells how two keys differ.
"""
