"""Runs ``python -m checks.chaos``."""

import sys

from checks.chaos.runs import main

sys.exit(main(sys.argv[1:]))
