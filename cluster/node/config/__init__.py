"""Configuration: redis.conf, the command line, and CONFIG GET, SET and REWRITE.

* Directives: directives.py (the table), checks.py, user_lines.py, foreign_settings.py.
* Value types: value_types.py, compound_value_types.py, token_types.py.
* Text formats: file.py, command_line.py, rewrite.py, file_lock.py, saved_users.py, hidden_passwords.py.
* Run-time changes: live.py, directory_change.py.

For CONFIG SET, ``Config.set`` in live.py looks up each directive, parses and validates all values, and writes them to
``Settings``. That suffices for most directives, because code reads ``Settings`` at the point of use. The others have a
listener in node/config_changes.py, and if one fails, all old values are restored. Finally, the command's handler calls
``Conditions.refresh``, because the request checks depend on settings.
"""
