"""Reads the patches in `faults/`, and plants them in a copy of the working tree."""

import os
import re
import subprocess
from pathlib import Path
from typing import NamedTuple, Optional

from .build import PACKAGE, ROOT, build_against, output, target
from .difference import GRADES


class Fault(NamedTuple):
    patch: Path
    # The difference that the comparison must report.
    family: str
    grade: str
    kind: Optional[str]
    # Whether it undoes a repair that the baseline lacks too, so that only the working tree can be its base.
    needs_tree: bool

    def shows_as(self, symptom):
        return symptom.grade == self.grade and self.kind in (None, symptom.kind)

    def conflict(self):
        """Why the patch doesn't apply to the working tree. It is empty if it does."""
        return subprocess.run(["git", "apply", "--check", self.patch], cwd=ROOT, capture_output=True, encoding="utf-8").stderr


def load():
    """Returns the faults by name. Raises `ValueError` if a patch doesn't say what to expect, or has an unknown base."""
    faults = {}
    for patch in sorted((PACKAGE / "faults").glob("*.patch")):
        text = patch.read_text("utf-8")
        match = re.search(rf"^expect: (\w+) ({'|'.join(GRADES)})(?: (\S+))?$", text, re.MULTILINE)
        if not match:
            raise ValueError(f"{patch.name} lacks a line `expect: FAMILY GRADE [KIND]`")
        bases = re.findall(r"^base: *(.*)$", text, re.MULTILINE)
        if bases not in ([], ["tree"]):
            raise ValueError(f"{patch.name} has the base `{', '.join(bases)}`, expected `tree` or no such line")
        faults[patch.stem] = Fault(patch, *match.groups(), needs_tree=bool(bases))
    return faults


def build_with(patch):
    """Returns the binary for the working tree with a patch. All patches share one folder, so that each build is incremental."""
    folder = target() / "planted-source"
    mirror(folder)
    # Inside a repository, Git would skip the files of the patch in silence.
    output("git", "apply", patch, cwd=folder, env=os.environ | {"GIT_CEILING_DIRECTORIES": str(folder.parent)})
    return build_against(folder, "planted", incremental=True)


def mirror(folder):
    """Makes a folder equal to the working tree. Files that already are keep their times, so Cargo doesn't rebuild them."""
    listed = output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").decode().split("\0")
    copies = {folder / name: ROOT / name for name in listed if (ROOT / name).is_file()}

    for file in list(folder.rglob("*")):
        if file.is_file() and file not in copies:
            file.unlink()
    for copy, original in copies.items():
        content = original.read_bytes()
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
