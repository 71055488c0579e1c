"""The commands that ask every node: ``check``, ``doctor``, ``history``, ``info``, ``call`` and ``copy-config``."""
