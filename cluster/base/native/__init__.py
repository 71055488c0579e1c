"""The C extension and its Python reference implementation. Only this directory knows which build runs.

Each module exports the same names in both builds. The C is one extension, ``kernel``, which the compiled build has in
place of kernel.py.

To add a function, write it in a C file, declare it in kernel.h and list it in module.c. Write the same function in
kernel.py: it is the reference, and the Python build runs it. A reference of another module here is replaced by
``choice.chosen``.

The reference implementations, by subject:

* Request parsing, reply encoding and sockets: kernel.py (start here).
* Data structures: table.py, members.py, scan_order.py, stream_nodes.py.
* RDB: snapshots.py, rdb_strings.py, listpack_entries.py, lzf.py.
* Inner loops of commands: bit_loops.py, registers.py, partial_sort.py, patterns.py.

choice.py, command_encoding.py, records.py and script_calls.py connect Python with the compiled code.
"""
