"""Fault injection with DEBUG FAULT, for the tests of an application.

Start at injector.py, which parses the command and holds a node's faults. command_faults.py injects faults into single
commands, command_record.py records requests, and set_time.py shifts or stops the clock.
"""
