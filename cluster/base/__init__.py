"""What all other packages use: RESP, the machine, the clock, settings, errors and the C kernel."""
