"""The RESP2 and RESP3 wire protocol.

* Parsing: parser.py (requests from clients), replies.py (replies from other servers), integers.py.
* Encoding: encode.py, long_replies.py, doubles.py, quoting.py.
* The text of INFO: info_text.py.
"""
