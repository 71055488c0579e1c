"""Measures how many known, since fixed bugs of public client libraries ``hashslot.simulate`` finds."""
