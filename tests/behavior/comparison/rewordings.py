"""Reads `reworded`, and restores the old wording of messages, so that a new one hides no other difference."""

import re
import sys
from pathlib import Path

FILE = Path(__file__).resolve().parent.parent / "reworded"
LINE = re.compile(r'"(.+)" was "(.*)"')


def parse(text):
    """Returns pairs of a new text and the old one."""
    pairs = []
    for line in text.splitlines():
        if found := LINE.fullmatch(line):
            pairs.append(found.groups())
        elif line and not line.startswith("#"):
            sys.exit(f'error: {FILE.name} has the line `{line}`, expected `"NEW" was "OLD"`')
    return pairs


def undo(pairs, lines):
    history = "\n".join(lines[1:])
    if not any(new in history for new, _ in pairs):
        return lines

    for new, old in pairs:
        history = history.replace(new, old)
    return [lines[0], *history.split("\n")]
