"""Reads `accepted`, and applies it to the losses. README.md describes its format."""

import re

from .losses import MEASURES


def parse(text, base):
    """Returns the bounds that apply beside the commit with the hash `base`, by subject and measure.

    Raises `ValueError` if any paragraph is invalid."""
    bounds = {}
    for paragraph in re.split(r"\n\s*\n", re.sub(r"(?m)^#.*\n?", "", text).strip()):
        if not paragraph:
            continue
        header = re.match(r"base: ([0-9a-f]{7,40})\nreason: .+\n", paragraph)
        if not header:
            raise ValueError(f"got `{paragraph.splitlines()[0]}`, expected `base: HASH`, `reason: TEXT` and at least one loss")

        for line in paragraph[header.end() :].splitlines():
            match = re.fullmatch(rf"(\S+) ({'|'.join(MEASURES)}) (\d+(?:\.\d+)?)", line)
            if not match:
                raise ValueError(f"got `{line}`, expected a service or a class, one of {', '.join(MEASURES)}, and a bound")
            if base.startswith(header[1]):
                bounds[match[1], match[2]] = float(match[3])
    return bounds


def complaints(losses, bounds):
    """Yields each loss that fails the check, with the reason."""
    for loss in losses:
        bound = bounds.get((loss.subject, loss.measure))
        if bound is None:
            if loss.is_worse:
                yield loss, "WORSE"
        elif loss.mean > bound:
            yield loss, f"ABOVE ITS BOUND OF {bound:g}"
        # Otherwise, a high bound would excuse anything.
        elif loss.mean < bound / 2:
            yield loss, f"BELOW HALF OF ITS BOUND OF {bound:g}"
