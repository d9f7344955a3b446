"""Decides whether a program has lost successes because of a change, or by chance."""

from collections import Counter

# A program that loses more than this share of some count is run again, with other times and faults.
MAX_LOSS = 0.1
# Over all of those reruns, it may lose this share.
MAX_TOTAL_LOSS = 0.02
# A loss is real if luck explains it at most this often. That takes 17 reruns that lose, if none gains.
MAX_CHANCE = 1e-5
# After each of these numbers of reruns, a count is dismissed if luck explains its loss more often than this.
# A neutral change takes about 25 reruns. A loss that shows in 3 of 10 runs passes all steps 97 times in 100.
STEPS = {12: 0.5, 24: 0.25, 48: 0.02, 96: MAX_CHANCE}


def lost(old, new, above):
    """The counts that fall by more than the share `above`, each with the share that is lost."""
    shares = {what: (count - new[what]) / count for what, count in old.items() if count}
    return {what: share for what, share in shares.items() if share > above}


def confirmed(suspects, rerun):
    """Returns the `suspects` whose loss is real. `rerun(luck)` returns the old and the new counts.

    The run that raised the suspicion isn't part of the evidence, because it was selected for its loss."""
    runs = []
    real = set()
    for count, max_chance in STEPS.items():
        if not suspects:
            break
        runs += map(rerun, range(len(runs) + 1, count + 1))

        totals = (sum(side, Counter()) for side in zip(*runs))
        chances = {what: chance([old[what] - new[what] for old, new in runs]) for what in suspects}
        real |= {what for what in lost(*totals, above=MAX_TOTAL_LOSS) if chances.get(what, 1) <= MAX_CHANCE}
        suspects = {what for what in suspects - real if chances[what] <= max_chance}
    return real


def chance(losses):
    """How often the `losses` would add up to as much, if each was as likely to be a gain. This is an exact permutation test."""
    sizes = [abs(loss) for loss in losses if loss]
    gained = -sum(loss for loss in losses if loss < 0)

    # The number of ways in which some of the runs gain each sum, up to the one that was seen.
    ways = [1] + [0] * gained
    for size in sizes:
        ways[size:] = [without + with_it for without, with_it in zip(ways[size:], ways)]
    return sum(ways) / 2 ** len(sizes)
