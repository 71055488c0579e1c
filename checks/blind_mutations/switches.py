"""Two flags for each mutation: it is on, and its code has run. Tests and nodes share them through a mapped file."""

import mmap

with open(__file__.removesuffix(".py") + ".bin", "r+b") as _file:
    _FLAGS = mmap.mmap(_file.fileno(), 0)


def is_on(number: int) -> int:
    _FLAGS[2 * number + 1] = 1
    return _FLAGS[2 * number]


def reset(turned_on: int | None) -> None:
    _FLAGS[:] = bytes(len(_FLAGS))
    if turned_on is not None:
        _FLAGS[2 * turned_on] = 1


def reached() -> list[int]:
    return [number for number, flag in enumerate(_FLAGS[1::2]) if flag]
