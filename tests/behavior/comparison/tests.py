"""Checks that the comparison fails when it should."""

import contextlib
import io
import random
import unittest
from collections import Counter

from . import declarations, faults, losses, rewordings
from .difference import Difference
from .report import compare

HISTORY = ["1.0 start a", "1.0 read b", "2.0 drop source", "3.0 .stages.taken 1", "3.0 .stages.taken 2"]
HISTORY += ["- successes call 10", "- deliveries row 100", "- leak probe"]
HEADER = "who: Whoever owns a source.\n"
ACCEPTED = HEADER + "accepted: A row is lost.\n"


class Edited:
    """Two sides, of which the new one has some lines replaced."""

    def __init__(self, lines, with_any_luck=True):
        self.lines = lines
        self.with_any_luck = with_any_luck

    def run(self, program):
        lines = self.lines if self.with_any_luck or "luck" not in program else {}
        new = dict(enumerate(HISTORY)) | lines
        return ["stop=token", *HISTORY], ["stop=token", *new.values()]


def is_excused(lines, intended, seeds=1, family="pipeline"):
    with contextlib.redirect_stdout(io.StringIO()):
        return compare(Edited(lines), family, seeds, declarations.parse(intended))


def losing_programs(programs, draw):
    """How many programs have a confirmed loss, if `draw(random)` returns the old and the new count of one run."""
    source = random.Random(0)

    def rerun(_):
        return [Counter(call=count) for count in draw(source.random)]

    return sum(len(losses.confirmed({"call"}, rerun)) for _ in range(programs))


class Tests(unittest.TestCase):
    def test_each_change_gets_its_grade(self):
        for sides, expected in [
            (Edited({}), set()),
            (Edited({8: "3.0 .stages.added 1"}), set()),
            (Edited({5: "- successes call 8"}), {("worse", "call")}),
            (Edited({5: "- successes call 9"}), {("events", "-successes")}),
            (Edited({5: "- successes call 8"}, with_any_luck=False), {("events", "-successes")}),
            (Edited({6: "- deliveries row 99"}, with_any_luck=False), {("worse", "row")}),
            (Edited({6: "- deliveries row 101"}), {("events", "-deliveries")}),
            (Edited({8: "- leak probe"}), {("events", "+leak")}),
            (Edited({8: "4.0 start c"}), {("events", "+start")}),
            (Edited({0: "0.5 drop source", 2: HISTORY[0]}), {("sequence", "+drop")}),
            (Edited({2: "2.5 drop source"}), {("times", "-drop")}),
            (Edited({3: HISTORY[4], 4: HISTORY[3]}), {("field", ".stages.taken")}),
            (Edited({0: HISTORY[1], 1: HISTORY[0]}), {("ties", "start")}),
        ]:
            self.assertEqual(Difference(sides, "pipeline 0").symptoms, expected, sides.lines)

    def test_the_chance_of_a_loss_is_exact(self):
        for lost, expected in [([], 1), ([0, 0], 1), ([-1], 1), ([3, 0, 1], 1 / 4), ([2, -2], 3 / 4), ([5, 1, -1], 3 / 8)]:
            self.assertEqual(losses.chance(lost), expected, lost)

    def test_a_neutral_change_passes_the_reruns(self):
        for name, draw in {
            "noise": lambda random: (int(20 * random()), int(20 * random())),
            "rare collapses": lambda random: (100 * (random() > 0.2), 100 * (random() > 0.2)),
            "a negligible loss": lambda random: (100, 99),
        }.items():
            self.assertEqual(losing_programs(300, draw), 0, name)

    def test_a_loss_need_not_show_in_each_rerun(self):
        for name, draw in {
            "in 7 of 24 runs": lambda random: (8, 8 - (random() < 7 / 24)),
            "among gains": lambda random: (20 + int(10 * random()), 16 + int(10 * random())),
        }.items():
            self.assertGreaterEqual(losing_programs(100, draw), 90, name)

    def test_no_difference_hides_a_loss_or_a_leak(self):
        for lines, expected in [
            ({0: "1.0 start c", 8: "- leak replay"}, {("events", "-start"), ("events", "+leak")}),
            ({6: "- deliveries row 99", 8: "- simulator Deadlock None"}, {("worse", "row"), ("events", "+simulator")}),
            ({5: "- successes call 8", 6: "- deliveries row 99"}, {("worse", "call"), ("worse", "row")}),
        ]:
            self.assertEqual(Difference(Edited(lines), "pipeline 0").symptoms, expected, lines)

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
            ("pipeline times -drop seeds=0", True),
            ("pipeline times -drop seeds=1", False),
        ]:
            self.assertEqual(is_excused({2: "2.5 drop source"}, HEADER + pattern), passes, pattern)

    def test_a_loss_is_excused_only_for_its_own_seeds(self):
        for pattern, passes in [
            ("pipeline worse row seeds=0,1", True),
            ("pipeline worse row seeds=0\npipeline worse row seeds=1,17", True),
            ("pipeline worse row seeds=0", False),
            ("pipeline worse call seeds=0,1", False),
            ("pipeline events -deliveries|+deliveries|row", False),
        ]:
            self.assertEqual(is_excused({6: "- deliveries row 99"}, ACCEPTED + pattern, seeds=2), passes, pattern)

    def test_a_limiter_loses_no_more_than_its_declared_bound(self):
        for successes, declaration, passes in [
            (9, "max_loss: 10 %\nload events -successes seeds=0", True),
            (9, "max_loss: 5 %\nload events -successes seeds=0", False),
            (11, "max_loss: 0 %\nload events -successes seeds=0", True),
            (5, "max_loss: 50 %\nload worse call seeds=0", True),
            (4, "max_loss: 50 %\nload worse call seeds=0", False),
        ]:
            lines = {5: f"- successes call {successes}"}
            self.assertEqual(is_excused(lines, ACCEPTED + declaration, family="load"), passes, declaration)

    def test_a_declared_seed_must_show_its_difference(self):
        self.assertFalse(is_excused({}, ACCEPTED + "pipeline worse row seeds=0"))
        self.assertTrue(is_excused({}, ACCEPTED + "pipeline worse row seeds=1\nstream worse row seeds=0"))

    def test_the_declarations_of_the_base_excuse_nothing(self):
        earlier = ACCEPTED + "cost of: A key of an older format.\npipeline times -drop\npipeline worse row seeds=3"
        declared = declarations.parse(ACCEPTED + "pipeline times -drop\npipeline worse row seeds=3,4", earlier)
        self.assertEqual([(each.pattern, each.seed) for each in declared], [("pipeline worse row", 4)])

    def test_an_incomplete_declaration_is_rejected(self):
        for text, message in [
            (HEADER + "\npipeline times -drop", "`who:`"),
            (ACCEPTED + "pipeline events|worse row", "can't be declared by conditions"),
            (ACCEPTED + "pipeline worse row stop=token", "can't be declared by conditions"),
            (ACCEPTED + "pipeline worse row seeds=0..99", "seeds=N,N"),
            (HEADER + "pipeline worse row seeds=0", "`accepted:`"),
            (HEADER + "pipeline|stream times -drop seeds=0", "one family"),
            (HEADER + "pipeline times -drop stop seeds=0", "seeds=N,N"),
            (HEADER + "max_loss: 3 %\nload|slowdown events -total limit=adaptive", "must name its programs"),
            (HEADER + "slowdown events -total seeds=0", "`max_loss:`"),
            (HEADER + "max_loss: 100 %\nload events -total seeds=0", "below 100"),
            (HEADER + "cost of: A repair.", "expected FAMILY GRADE KIND"),
            (HEADER + HEADER + "pipeline times -drop", "a second `who:`"),
            (HEADER + "pipeline slower -drop", "expected FAMILY GRADE KIND"),
        ]:
            self.assertRaisesRegex(ValueError, message, declarations.parse, text)

    def test_each_planted_fault_still_applies(self):
        conflicts = {name: fault.conflict() for name, fault in faults.load().items()}
        self.assertTrue(conflicts)
        self.assertEqual({name: conflict for name, conflict in conflicts.items() if conflict}, {})


class Rewordings(unittest.TestCase):
    def test_only_the_listed_text_is_restored(self):
        pairs = rewordings.parse('# A comment.\n\n"is refused" was "timed out"\n", by a limiter" was ""')
        lines = ["stop=token", "1.0 result 7 is refused, by a limiter", "2.0 result 8 failed"]
        self.assertEqual(rewordings.undo(pairs, lines), ["stop=token", "1.0 result 7 timed out", lines[2]])

    def test_a_malformed_line_is_rejected(self):
        with self.assertRaises(SystemExit):
            rewordings.parse('"" was "timed out"')
