"""The commands of operators and of other nodes. Applications seldom send them, so they are not compiled."""
