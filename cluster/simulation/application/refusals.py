"""The error raised when an application uses something that cannot be simulated. See ``guards.py``."""


class CannotSimulate(BaseException):
    """The error of an application that uses something real. It ends the run, even if the application catches it."""
