"""All C of the package, and its reference in Python. Only this directory knows which build runs.

Each module exports the same names in both builds. The C is one extension, ``kernel``, which the compiled build has in
place of kernel.py.

To add a function, write it in a C file, declare it in kernel.h and list it in module.c. Write the same function in
kernel.py: it is the reference, and the Python build runs it. A reference of another module here is replaced
by ``choice.chosen``.
"""
