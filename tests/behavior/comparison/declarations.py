"""Reads `intended`. README.md describes its format."""

import re
import subprocess
import sys
from typing import NamedTuple, Optional

from .build import ROOT
from .difference import GRADES

FILE = "tests/behavior/intended"
SEEDS = re.compile(r"\s+seeds=(\d+(?:,\d+)*)$")
# Any change to a limiter shifts these programs' counts, so a condition would match, and excuse, every loss.
LIMITER_FAMILIES = {"load", "slowdown"}
# With the other grades, all counts are the same.
GRADES_WITH_LOSSES = {"worse", "events"}


class Declaration(NamedTuple):
    who: str
    pattern: str
    # A line with several seeds is one declaration for each.
    seed: Optional[int]
    # The share of any count that a program may lose.
    max_loss: float

    def covers(self, difference, symptom):
        families, grades, kinds, *conditions = (word.split("|") for word in self.pattern.split())
        if self.seed not in (None, difference.seed) or difference.largest_loss() > self.max_loss:
            return False

        is_same_group = difference.family in families and symptom.grade in grades and symptom.kind in kinds
        return is_same_group and all(any(holds(option, difference.traits) for option in options) for options in conditions)


def holds(condition, traits):
    return condition[1:] not in traits if condition.startswith("!") else condition in traits


def since(base):
    """The declarations that the commit `base` doesn't have. An older one must not excuse a newer change."""
    earlier = subprocess.run(["git", "show", f"{base}:{FILE}"], cwd=ROOT, capture_output=True, encoding="utf-8").stdout
    try:
        return parse((ROOT / FILE).read_text("utf-8-sig"), earlier)
    except ValueError as error:
        sys.exit(f"error: {FILE}: {error}")


def parse(text, earlier=""):
    """Returns the declarations that `text` adds to `earlier`.

    Raises `ValueError` if one is invalid. `earlier` may have an older format, so it isn't checked.
    """
    known = {each for line, keys in read(earlier) for each in expand(line, keys)}

    declarations = []
    for line, keys in read(text):
        check(line, keys)
        declarations += [each for each in expand(line, keys) if each not in known]
    return declarations


def read(text):
    """Yields each line that declares something, with the keys of its paragraph."""
    for paragraph in re.split(r"\n\s*\n", text):
        keys = {}
        lines = []
        for line in paragraph.splitlines():
            if match := re.fullmatch(r"(who|accepted|max_loss): (.+)", line):
                if match[1] in keys:
                    raise ValueError(f"got a second `{match[1]}:` in one paragraph, expected an empty line before `{line}`")
                keys[match[1]] = match[2]
            elif line.strip() and not line.startswith("#"):
                lines.append(line.strip())
        yield from ((line, keys) for line in lines)


def expand(line, keys):
    match = SEEDS.search(line)
    seeds = map(int, match[1].split(",")) if match else [None]
    return [Declaration(keys.get("who"), SEEDS.sub("", line), seed, max_loss(keys)) for seed in seeds]


def max_loss(keys):
    if "max_loss" not in keys:
        return 1
    if not (match := re.fullmatch(r"(\d\d?(?:\.\d+)?) ?%", keys["max_loss"])):
        raise ValueError(f"got `max_loss: {keys['max_loss']}`, expected a percentage below 100, such as `3 %`")
    return float(match[1]) / 100


def check(line, keys):
    words = SEEDS.sub("", line).split()
    if len(words) < 3 or not set(words[1].split("|")) <= set(GRADES):
        raise ValueError(f"got `{line}`, expected FAMILY GRADE KIND [CONDITION].., with a grade in {GRADES}")

    is_worse = "worse" in words[1]
    if (is_worse or "seeds=" in line) and not (SEEDS.search(line) and len(words) == 3 and "|" not in words[0]):
        reason = "a `worse` can't be declared by conditions" if is_worse else "seeds name the programs of one family"
        raise ValueError(f"got `{line}`, expected FAMILY GRADE KIND seeds=N,N..: {reason}")

    required = ["who", "accepted"] if is_worse else ["who"]
    if LIMITER_FAMILIES & set(words[0].split("|")) and GRADES_WITH_LOSSES & set(words[1].split("|")):
        if not SEEDS.search(line):
            raise ValueError(f"got `{line}`, expected FAMILY GRADE KIND seeds=N,N..: a limiter's change must name its programs")
        required.append("max_loss")
    if missing := [key for key in required if key not in keys]:
        raise ValueError(f"the paragraph of `{line}` lacks a line that starts with `{missing[0]}:`")
