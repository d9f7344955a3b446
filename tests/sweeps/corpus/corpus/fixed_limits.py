"""The best fixed limit of each service, which is the same for all of its clients and for the whole run."""

import math

from .harness import FOLDER

# The search takes minutes, so the limits of the corpus are stored.
FILE = FOLDER / "best_limits.tsv"
# The limit is chosen on a seed that isn't scored.
SEED = 1_000_000
# The candidates, as multiples of the workers per client.
FACTORS = [0.7, 1, 1.2, 1.5, 2, 3, 4.5, 7, 12, 24, 60, 200]


def best(harness, services):
    stored = dict(map(int, line.split()) for line in FILE.read_text().splitlines())
    return {number: stored.get(number) or search(harness, number, service) for number, service in services.items()}


def store(harness, services):
    FILE.write_text("".join(f"{number}\t{search(harness, number, service)}\n" for number, service in services.items()))


def search(harness, number, service):
    """Returns the smallest candidate whose goodput is within 0.5 % of the best one's."""
    workers_per_client = int(service["workers"]) / int(service["clients"])
    goodputs = {}
    for limit in sorted({math.ceil(factor * workers_per_client) for factor in FACTORS}):
        goodput = goodputs[limit] = harness.run({number: f"fixed={limit}"}, [SEED])[number][0].goodput
        if goodput > 99.9 or goodput < 0.85 * max(goodputs.values()):
            break
    return min(limit for limit, goodput in goodputs.items() if goodput >= 0.995 * max(goodputs.values()))
