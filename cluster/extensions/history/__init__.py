"""The event history that each node keeps for CLUSTER EVENTS, such as failovers and slot migrations.

observer.py derives events from changes of the cluster state, and journal.py keeps the latest. events.py defines their
format, and wording.py describes them for people. bus_messages.py does that for the messages of the cluster bus.
"""
