"""The steps in which an operator uses the real CLI, and follows the manual."""
