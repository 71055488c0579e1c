"""The steps in which an operator uses the real tool, and follows the manual."""
