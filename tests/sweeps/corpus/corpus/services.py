"""Selects services, and groups them into classes."""

import argparse
import re
from collections import defaultdict

# These follow `src/catalog.rs`.
GENERATED = range(600)
PINNED = range(10_000, 10_004)


def parse_numbers(text):
    """Parses a list such as `0..600,10000`."""
    numbers = []
    for part in text.split(","):
        match = re.fullmatch(r"(\d+)(?:\.\.(\d+))?", part)
        selected = match and range(int(match[1]), int(match[2] or int(match[1]) + 1))
        if not selected:
            raise argparse.ArgumentTypeError(f"got `{part}`, expected N or START..END, with START below END")
        numbers += selected
    return list(dict.fromkeys(numbers))


def by_class(services):
    """Returns the numbers of the services in each class."""
    groups = defaultdict(list)
    for number, service in services.items():
        for name in classes(service):
            groups[name].append(number)
    return dict(groups)


def classes(service):
    workers = int(service["workers"])
    size = "small" if workers <= 16 else "medium" if workers <= 100 else "large"
    load = float(service["load"])
    demand = "light" if load < 0.7 else "busy" if load < 1 else "overloaded"
    clients = f"clients={service['clients']}"
    room = "workers_per_client>5" if workers > 5 * int(service["clients"]) else "workers_per_client<=5"

    single = [size, demand, clients, room, *(service[key] for key in ("event", "backend", "shape", "patience"))]
    return ["all", *single, f"{size},{clients}", f"{demand},{clients}", f"{demand},{service['event']}"]


def summary(service):
    return " ".join(f"{key}={service[key]}" for key in ("workers", "clients", "load", "shape", "backend", "event"))
