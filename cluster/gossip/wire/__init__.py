"""The wire format of the cluster bus: the message types, and the codec that converts them to and from bytes.

messages.py, header.py and publish.py define the messages, and codec.py their encoding. profiles.py and pong_table.py
define the contents of two kinds of PING extensions.
"""
