"""Compares the programs of a family, and prints their differences in groups."""

from collections import Counter, defaultdict

from .difference import GRADES, Difference, names

# The programs of a smaller group share too many choices by chance.
MIN_GROUP_FOR_CHOICES = 5


def compare(sides, family, seeds, declarations):
    """Prints a family's undeclared differences, and returns whether there are none."""

    def declaration(difference, symptom):
        return next((each for each in declarations if each.covers(family, symptom, difference.traits)), None)

    differences = [found for seed in range(seeds) if (found := Difference(sides, f"{family} {seed}")).symptoms]
    declared = Counter()
    groups = defaultdict(list)
    for found in sorted(differences, key=lambda found: (-found.loss, len(found.choices))):
        for symptom in found.symptoms:
            if covering := declaration(found, symptom):
                declared[covering.pattern] += 1
            else:
                groups[symptom].append(found)

    print(f"{family}: {len(differences)} of {seeds} programs differ", flush=True)
    for pattern, count in sorted(declared.items()):
        print(f"  {count} declared: {pattern}")
    for symptom in sorted(groups, key=lambda symptom: (GRADES.index(symptom.grade), -len(groups[symptom]), symptom)):
        print_group(family, symptom, groups[symptom], lambda found: not declaration(found, symptom))
    return not groups


def print_group(family, symptom, group, is_undeclared):
    shared = set.intersection(*(found.traits for found in group)) if len(group) >= MIN_GROUP_FOR_CHOICES else set()
    shared -= names(trait for trait in shared if "=" in trait)
    print(f"  {len(group)} UNDECLARED:", family, *symptom, *sorted(shared))

    # One symptom can have several causes, so each further example lacks a choice of every earlier one.
    for _ in range(4 if symptom.grade == "worse" else 1):
        if group:
            example = group[0].shrunk(symptom, is_undeclared)
            print("   ", *sorted(example.choices), f"(--show '{example.program}')")
            print(*(f"      {line}" for line in example.excerpt(symptom)), sep="\n")
            group = [found for found in group[1:] if not found.traits >= example.choices]
