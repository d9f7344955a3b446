"""Checks that the check fails when it should."""

import argparse
import random
import re
import unittest

from . import declarations, losses
from .harness import FOLDER, Score
from .services import PINNED, parse_numbers

SERVICE = {"workers": "8", "clients": "3", "load": "0.8", "backend": "Queues", "shape": "Tail", "patience": "Deadline"}
# The first 20 services are a class of their own.
SERVICES = {n: SERVICE | {"event": "Flapping" if n < 20 else "Steady"} for n in [*range(200), PINNED[0]]}
BASE = "0123456789abcdef"
HEADER = "base: 01234567\nreason: A dip ends sooner.\n"


def failures(change, accepted="", noise=0.5):
    """What fails the check, if `change(number, seed)` returns the points of goodput that a run loses, and its factor of p99."""

    def run(numbers, seeds):
        def score(number, seed):
            lost, factor = change(number, seed)
            return Score(80 - lost + random.Random(f"{number} {seed}").gauss(0, noise), 10 * factor, 1, 0, "")

        old = {n: [Score(80, 10, 1, 0, "")] * len(seeds) for n in numbers}
        return old, {n: [score(n, seed) for seed in seeds] for n in numbers}

    bounds = declarations.parse(accepted, BASE)
    found = losses.find(SERVICES, run, always_judged={subject for subject, _ in bounds})
    return {f"{loss.subject} {loss.measure}" for loss, _ in declarations.complaints(found, bounds)}


def only(service, lost=0, factor=1):
    return lambda number, seed: (lost, factor) if number == service else (0, 1)


class Tests(unittest.TestCase):
    def test_noise_passes(self):
        self.assertEqual(failures(only(None), noise=5), set())

    def test_one_service_fails_although_its_class_gains(self):
        self.assertEqual(failures(lambda number, seed: (5 if number == 7 else -2, 1)), {"7 goodput"})

    def test_a_class_fails_although_each_of_its_losses_is_tolerated(self):
        self.assertEqual(failures(lambda number, seed: (1.5 * (number < 20), 1)), {"Flapping goodput", "busy,Flapping goodput"})

    def test_the_seeds_that_select_a_suspect_do_not_judge_it(self):
        self.assertEqual(failures(lambda number, seed: (60 * (number == 70 and seed < 3), 1)), set())

    def test_a_pinned_service_is_judged_even_if_its_first_seeds_lose_nothing(self):
        self.assertEqual(failures(lambda number, seed: (5 * (number in PINNED and seed >= 3), 1)), {"10000 goodput"})

    def test_only_a_gain_in_goodput_excuses_a_higher_p99(self):
        self.assertEqual(failures(only(7, factor=1.5)), {"7 p99"})
        self.assertEqual(failures(only(7, lost=-5, factor=1.5)), set())

    def test_a_loss_is_accepted_only_for_its_service_its_base_and_its_bound(self):
        for accepted, expected in [
            (HEADER + "7 goodput 6", set()),
            (HEADER + "7 goodput 4", {"7 goodput"}),
            (HEADER + "7 goodput 100", {"7 goodput"}),
            (HEADER + "7 p99 6", {"7 goodput", "7 p99"}),
            (HEADER + "8 goodput 6", {"7 goodput", "8 goodput"}),
            (HEADER + "Flapping goodput 6", {"7 goodput", "Flapping goodput"}),
            (HEADER.replace("0123", "4567") + "7 goodput 6", {"7 goodput"}),
        ]:
            self.assertEqual(failures(only(7, lost=5), accepted), expected, accepted)

    def test_an_incomplete_declaration_is_rejected(self):
        for text in ["7 goodput 6", HEADER, HEADER + "7 goodput", HEADER + "7 latency 6", "base: 01234567\n7 goodput 6"]:
            self.assertRaisesRegex(ValueError, "expected", declarations.parse, text, BASE)

    def test_an_empty_selection_is_rejected(self):
        self.assertEqual(parse_numbers("0..2,7,1"), [0, 1, 7])
        for text in ["", "3..3", "3..0", "x"]:
            self.assertRaises(argparse.ArgumentTypeError, parse_numbers, text)

    def test_every_pinned_service_is_checked(self):
        count = re.search(r"const PINNED: \[Service; (\d+)\]", (FOLDER / "src/catalog.rs").read_text("utf-8"))[1]
        self.assertEqual(int(count), len(PINNED))
