"""The error for things that the simulator does not have. ``guards.py`` lists most of them."""


class CannotSimulate(BaseException):
    """The error of an application that uses something real. It ends the run, even if the application catches it."""
