"""The commands that move slots, and ``fix``, which repairs them."""
