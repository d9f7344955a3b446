"""Reads `intended`. README.md describes its format."""

import re
from typing import NamedTuple

from .difference import GRADES


class Declaration(NamedTuple):
    who: str
    pattern: str

    def covers(self, family, symptom, traits):
        families, grades, kinds, *conditions = (word.split("|") for word in self.pattern.split())
        is_same_group = family in families and symptom.grade in grades and symptom.kind in kinds
        return is_same_group and all(any(holds(option, traits) for option in options) for options in conditions)


def holds(condition, traits):
    return condition[1:] not in traits if condition.startswith("!") else condition in traits


def parse(text, upgrading):
    """Returns the declarations in `text`. Raises `ValueError` if one is incomplete, or has no row in `upgrading`."""
    rows = [line for line in upgrading.splitlines() if line.startswith("|")]
    declarations = []
    for paragraph in re.split(r"\n\s*\n", text):
        keys = {}
        patterns = []
        for line in paragraph.splitlines():
            if match := re.fullmatch(r"(who|row|cost of): (.+)", line):
                if match[1] in keys:
                    raise ValueError(f"got a second `{match[1]}:` in one paragraph, expected an empty line before `{line}`")
                keys[match[1]] = match[2]
            elif line.strip() and not line.startswith("#"):
                patterns.append(line)

        for pattern in patterns:
            check(pattern, keys, rows)
            declarations.append(Declaration(keys["who"], pattern))
    return declarations


def check(pattern, keys, rows):
    words = pattern.split()
    if len(words) < 3 or not set(words[1].split("|")) <= set(GRADES):
        raise ValueError(f"got `{pattern}`, expected FAMILY GRADE KIND [CONDITION].., with a grade in {GRADES}")

    required = ["who", "row", "cost of"] if "worse" in words[1] else ["who", "row"]
    if missing := [key for key in required if key not in keys]:
        raise ValueError(f"the paragraph of `{pattern}` lacks a line that starts with `{missing[0]}:`")
    if (count := sum(keys["row"] in row for row in rows)) != 1:
        raise ValueError(f"{count} rows of UPGRADING.md contain \"{keys['row']}\", expected 1")
