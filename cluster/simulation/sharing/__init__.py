"""The scenarios of shared users and functions."""
