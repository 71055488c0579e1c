"""The I/O side of Sentinel mode, imported only in that mode. The protocol is in cluster/sentinel/.

* Its configuration file: configuration.py. The process starts in node/startup/sentinel.py.
* The engine's effects: adapter.py, connections.py, scripts.py.
* Commands: command_table.py, commands.py, replies.py, help.py.
"""
