"""A number with its noun, for the messages of the node and of the CLI."""


def counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"
