"""Checks that the comparison fails when it should."""

import contextlib
import io
import unittest

from . import declarations
from .difference import Difference
from .report import compare

HISTORY = ["1.0 start a", "1.0 read b", "2.0 drop source", "3.0 .stages.taken 1", "3.0 .stages.taken 2", "- successes row 10"]
UPGRADING = "| abc | The source is dropped later |"
HEADER = "who: Whoever owns a source.\nrow: dropped later\n"


class Edited:
    """Two sides, of which the new one has some lines replaced."""

    def __init__(self, lines, with_any_luck=True):
        self.lines = lines
        self.with_any_luck = with_any_luck

    def run(self, program):
        lines = self.lines if self.with_any_luck or "luck" not in program else {}
        new = dict(enumerate(HISTORY)) | lines
        return ["stop=token", *HISTORY], ["stop=token", *new.values()]


class Tests(unittest.TestCase):
    def test_each_change_gets_its_grade(self):
        for sides, expected in [
            (Edited({}), set()),
            (Edited({6: "3.0 .stages.added 1"}), set()),
            (Edited({5: "- successes row 8"}), {("worse", "-successes")}),
            (Edited({5: "- successes row 8"}, with_any_luck=False), {("events", "-successes")}),
            (Edited({6: "4.0 start c"}), {("events", "+start")}),
            (Edited({0: "0.5 drop source", 2: HISTORY[0]}), {("sequence", "+drop")}),
            (Edited({2: "2.5 drop source"}), {("times", "-drop")}),
            (Edited({3: HISTORY[4], 4: HISTORY[3]}), {("field", ".stages.taken")}),
            (Edited({0: HISTORY[1], 1: HISTORY[0]}), {("ties", "start")}),
        ]:
            self.assertEqual(Difference(sides, "pipeline 0").symptoms, expected, sides.lines)

    def test_only_a_matching_declaration_excuses_a_difference(self):
        for pattern, passes in [
            ("", False),
            ("pipeline times -drop stop=token", True),
            ("pipeline sequence|times -drop drain|stop !serve", True),
            ("pipeline times -drop stop=within", False),
            ("pipeline times -drop !stop", False),
            ("pipeline times +drop", False),
            ("pipeline events -drop", False),
            ("stream times -drop", False),
        ]:
            declared = declarations.parse(HEADER + pattern, UPGRADING)
            with contextlib.redirect_stdout(io.StringIO()):
                self.assertEqual(compare(Edited({2: "2.5 drop source"}), "pipeline", 1, declared), passes, pattern)

    def test_an_incomplete_declaration_is_rejected(self):
        for text, message in [
            (HEADER + "\npipeline times -drop", "`who:`"),
            (HEADER + "pipeline events|worse -drop", "`cost of:`"),
            (HEADER + HEADER + "pipeline times -drop", "a second `who:`"),
            (HEADER + "pipeline slower -drop", "expected FAMILY GRADE KIND"),
            (HEADER.replace("later", "earlier") + "pipeline times -drop", "0 rows of UPGRADING.md"),
        ]:
            self.assertRaisesRegex(ValueError, message, declarations.parse, text, UPGRADING)
