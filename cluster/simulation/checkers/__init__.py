"""The checker: one module for each rule. invariant_checker.py lists the rules, and rule.py the events that they hear.

The core answers one question: may this master show this value? An *item* is the key, or the pair of keys, of one
client. Its ``history`` lists every value that it may have had, and a *version* is an index into that list.

::

    reply of a master ──> replies    Is the value the last acknowledged one, or one that a window leaves?
                             ^ opens a window, with the value that the new master has
    new master, start ──> owners     Who is the rightful master of the slot?
                             │ asks
                          windows    Does the manual allow a loss at this event?
                             │ reads
    start of a server ──> files      Has it loaded a state that it has had, and all that its files have promised?
                             │ keeps, and marks each promise as a *floor* in it
    pass of a server  ──> state history      Which states has this server had? The index of a state is its *page*.
                      └─> syncs      Is each promise on the disk at once, without a power cut to show it?

Example     A master with ``appendfsync everysec`` acknowledges the versions 1, 2 and 3 of an item. Its state history
            gets a page for each. It reports a sync after version 2: files.py raises the floor, and syncs.py looks at
            the disk. After a power cut, files.py lets the server start with version 2 or 3. owners.py opens the window
            ``unsynced`` with the loaded value. replies.py accepts that value, and the reply closes the window.
Others      roles.py and reachability.py collect facts for the rules. Each other module checks the rule that its head
            states.
"""
