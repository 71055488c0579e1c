"""A row of the tables of mutations."""

from pathlib import Path

import attrs


@attrs.frozen
class Mutation:
    """A small error: ``old`` occurs once in ``file``, and is replaced by ``new``."""

    name: str
    file: str
    old: str
    new: str
    breaks: str
    scenario: str = "random"
    """The scenario that is tried first. All others follow."""
    seed: int = 0
    """The first seed of that scenario. Name one that finds the error; if it stops doing so, later ones follow."""
    test: str = ""
    """The id of a test that runs instead of the seeds, for an error that needs an exact order of events."""
    script: str = ""
    """A shrunk script that runs first, from ``seed``. If it no longer finds the error, the scenario follows."""

    def apply(self, root: Path) -> None:
        """Change the file below ``root``. Raises ValueError if the source has changed so that the row fits no more."""
        path = root / self.file
        source = path.read_text()
        if source.count(self.old) != 1:
            raise ValueError(f"{self.name}: the text occurs {source.count(self.old)} times in {self.file}")
        path.write_text(source.replace(self.old, self.new))
