"""A run as a page: recorder.py listens to a world, and page.py writes what it has heard.

Messages    bus_links.py, server_links.py and conversations.py turn the bytes of connections into events.
States      lanes.py follows the roles of the machines, and faults.py the faults that last.
Suspects    versions.py follows the values of the keys, and anomalies.py finds the lost and the doubled writes in them.
Page        The sources in browser/ and the data become one file.
"""
