"""Scripting in Lua: the interpreter, its sandbox, and the functions that Redis offers to scripts.

* Interpreter: engine.py (start here), adapter.py, sandbox/, varargs.py.
* The API for scripts: api.py, conversion.py, environment.py, libraries/.
* Function libraries and shebang flags: functions.py, flags.py.
* SCRIPT DEBUG: debugger.py.
"""
