"""Grades and shrinks the difference between a program's two histories."""

import difflib
from collections import Counter, namedtuple

from .losses import MAX_LOSS, confirmed, lost

# The gravest first. README.md explains them.
GRADES = ["worse", "events", "sequence", "times", "field", "ties"]
# The kinds of lines that count what users want more of.
COUNTS = ["successes", "deliveries"]
# The kinds of lines that would fail a user's simulation.
FAILURES = ["leak", "simulator"]

Line = namedtuple("Line", "time kind detail")
# The kind is that of the first line that differs. For `worse`, it is what there is less of.
Symptom = namedtuple("Symptom", "grade kind")


class Difference:
    def __init__(self, sides, program, confirms_losses=True):
        self.sides = sides
        self.program = program
        self.family = program.split()[0]
        self.seed = int(program.split()[1])
        old, new = sides.run(program)
        self.choices = set(old[0].split() + new[0].split())
        # A choice matches with or without its value.
        self.traits = self.choices | names(self.choices)

        self.old = parse(old)
        if old == new:
            self.new, self.loss, self.symptoms = self.old, 0, set()
            return

        # A field that was added to a struct changes no program.
        known = {line.kind for line in self.old}
        self.new = [line for line in parse(new) if not is_field(line) or line.kind in known]
        losses = self.find_losses(confirms_losses)
        self.loss = max(losses.values(), default=0)
        self.symptoms = {Symptom("worse", what) for what in losses} or self.find_changes()

        # These come last in a history, where any earlier difference would hide them.
        failures = ([line for line in side if line.kind in FAILURES] for side in (self.old, self.new))
        self.symptoms |= {Symptom("events", kind) for kind in surplus(*failures, untimed)}

    def find_losses(self, confirms):
        """What makes the program `worse`, with the share of it that is lost."""

        def rerun(luck):
            return [counts("successes", parse(side)) for side in self.sides.run(f"{self.program} luck={luck}")]

        losses = lost(counts("successes", self.old), counts("successes", self.new), above=MAX_LOSS)
        if confirms:
            # Feedback loops amplify any change, for better or worse. So a loss has to recur with other luck.
            losses = {what: losses[what] for what in confirmed(set(losses), rerun)}
        return losses | lost(counts("deliveries", self.old), counts("deliveries", self.new), above=0)

    def largest_loss(self):
        """The largest share that any count has lost in this run, even if that is little or chance."""
        shares = (lost(counts(kind, self.old), counts(kind, self.new), above=0) for kind in COUNTS)
        return max((share for each in shares for share in each.values()), default=0)

    def find_changes(self):
        old = [line for line in self.old if is_event(line)]
        new = [line for line in self.new if is_event(line)]
        if changed := surplus(old, new, untimed):
            return {Symptom("events", changed[0])}
        if changed := surplus(old, new, tuple):
            is_in_order = list(map(untimed, old)) == list(map(untimed, new))
            return {Symptom("times" if is_in_order else "sequence", changed[0])}

        # Fields count only if the events are the same, and each counts by itself, so that none hides another.
        before = fields(self.old)
        after = fields(self.new)
        symptoms = {Symptom("field", kind) for kind in before if before[kind] != after.get(kind)}
        swapped = [ours.kind for ours, theirs in zip(old, new) if ours != theirs]
        return symptoms | {Symptom("ties", kind) for kind in swapped[:1]}

    def shrunk(self, symptom, is_wanted):
        """Makes one choice after another plain, as long as the symptom stays and `is_wanted` accepts the result."""
        best = self
        for name in sorted(names(self.choices)):
            plainer = Difference(self.sides, f"{best.program} {name}", confirms_losses=False)
            if symptom in plainer.symptoms and plainer.loss >= best.loss / 2 and is_wanted(plainer):
                best = plainer

        # Reruns are slow, so only the result gets them.
        best = Difference(self.sides, best.program)
        return best if symptom in best.symptoms else self

    def diff(self, keeps=lambda line: True, context=10**6):
        old = [" ".join(line) for line in self.old if keeps(line)]
        new = [" ".join(line) for line in self.new if keeps(line)]
        return list(difflib.unified_diff(old, new, n=context, lineterm=""))[3:] or old

    def excerpt(self, symptom):
        """The first few lines that only one side has, and the changes in the counts."""
        if symptom.grade == "field":
            lines = self.diff(lambda line: line.kind == symptom.kind, context=0)
        elif symptom.kind[1:] in FAILURES:
            lines = self.diff(lambda line: line.kind == symptom.kind[1:], context=0)
        else:
            lines = self.diff(lambda line: not is_field(line) and line.kind not in COUNTS, context=0)
        for sign in "-+":
            yield from [line for line in lines if line[0] == sign][:3]

        for kind in COUNTS:
            before = counts(kind, self.old)
            after = counts(kind, self.new)
            for what in before | after:
                if before[what] != after[what]:
                    yield f"{kind} of {what}: {before[what]}, now {after[what]}"


def parse(output):
    return [Line(*line.split(" ", 2)) for line in output[1:]]


def names(choices):
    return {choice.split("=")[0] for choice in choices}


def untimed(line):
    return line.kind, line.detail


def is_field(line):
    return line.kind.startswith(".")


def is_event(line):
    return not is_field(line) and line.kind not in FAILURES


def fields(history):
    """The lines of each field, in order. A field in a list, such as a stage's, has several."""
    lines = {}
    for line in filter(is_field, history):
        lines.setdefault(line.kind, []).append(line)
    return lines


def counts(kind, history):
    details = (line.detail.rsplit(" ", 1) for line in history if line.kind == kind)
    return Counter({what: int(count) for what, count in details})


def surplus(old, new, view):
    """The kinds of the lines that only one history has, the earliest first: `-kind` if it is the old one, else `+kind`."""
    found = []
    for sign, ours, theirs in ("-", old, new), ("+", new, old):
        left = Counter(map(view, theirs))
        for position, line in enumerate(ours):
            left[view(line)] -= 1
            if left[view(line)] < 0:
                time = float("inf" if line.time == "-" else line.time)
                found.append((time, position, sign == "+", sign + line.kind))
    return [kind for *_, kind in sorted(found)]
