"""Measures what each service and each class has lost, and decides whether that is chance."""

import math
from statistics import fmean, variance
from typing import Callable, NamedTuple

from .services import PINNED, by_class

# The first seeds select suspects, and fresh seeds judge them, so that the same luck can't do both.
SCREENING_SEEDS = range(3)
# After these, a suspect is dismissed if it loses less than half of what is tolerated.
FIRST_JUDGING_SEEDS = range(3, 18)
JUDGING_SEEDS = range(3, 63)

STANDARD_ERRORS = 3.5
MIN_CLASS = 10


class Measure(NamedTuple):
    loss: Callable
    tolerated_in_service: float
    tolerated_in_class: float


def rise_of_p99(old, new):
    """100 times the logarithm of the ratio, which is about a percentage. A run without a success has no p99."""
    return 100 * math.log(new.p99 / old.p99) if old.p99 > 0 and new.p99 > 0 else 0


MEASURES = {
    "goodput": Measure(lambda old, new: old.goodput - new.goodput, 2, 1),
    "p99": Measure(rise_of_p99, 30, 10),
}


class Loss(NamedTuple):
    # The number of a service or the name of a class.
    subject: str
    measure: str
    mean: float
    error: float
    is_worse: bool


def find(services, run, always_judged=()):
    """Returns the losses of the classes and the suspects. `run(numbers, seeds)` returns the old and the new scores."""

    def sample(numbers, seeds):
        old, new = run(numbers, seeds)
        return {n: {name: list(map(each.loss, old[n], new[n])) for name, each in MEASURES.items()} for n in numbers}

    def suspects(samples, fraction):
        def has_lost(sample):
            return any(fmean(sample[name]) > fraction * each.tolerated_in_service for name, each in MEASURES.items())

        return [n for n, sample in samples.items() if n in PINNED or str(n) in always_judged or has_lost(sample)]

    screened = sample(list(services), SCREENING_SEEDS)
    remaining = suspects(sample(suspects(screened, 1), FIRST_JUDGING_SEEDS), 0.5)
    judged = sample(remaining, JUDGING_SEEDS)

    classes = {title: numbers for title, numbers in by_class(services).items() if len(numbers) >= MIN_CLASS}
    losses = []
    for name, measure in MEASURES.items():
        for title, numbers in classes.items():
            losses.append(judge(title, name, [screened[n][name] for n in numbers], measure.tolerated_in_class))
        for number, runs in judged.items():
            # A service that serves more calls may take longer over them.
            has_gained = fmean(runs["goodput"]) < -MEASURES["goodput"].tolerated_in_service
            losses.append(judge(str(number), name, [runs[name]], math.inf if has_gained else measure.tolerated_in_service))
    return losses


def judge(subject, measure, services, tolerated):
    """Each of the `services` is a list with one loss for each seed."""
    mean = fmean(map(fmean, services))
    error = math.sqrt(sum(variance(runs) / len(runs) for runs in services)) / len(services)
    return Loss(subject, measure, mean, error, is_worse=mean > max(tolerated, STANDARD_ERRORS * error))
