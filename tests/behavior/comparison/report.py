"""Compares the programs of a family, and prints their differences in groups."""

from collections import Counter, defaultdict

from .difference import GRADES, Difference, names

# The programs of a smaller group share too many choices by chance.
MIN_GROUP_FOR_CHOICES = 5


def compare(sides, family, seeds, declarations, lists_seeds=False):
    """Prints a family's undeclared differences and needlessly declared seeds, and returns whether there are none."""
    differences = [found for seed in range(seeds) if (found := Difference(sides, f"{family} {seed}")).symptoms]
    declared = Counter()
    used = set()
    groups = defaultdict(list)
    for found in sorted(differences, key=lambda found: (-found.loss, len(found.choices))):
        for symptom in found.symptoms:
            if covers := covering(declarations, found, symptom):
                declared[covers[0].pattern] += 1
                used.update(covers)
            else:
                groups[symptom].append(found)

    print(f"{family}: {len(differences)} of {seeds} programs differ", flush=True)
    for pattern, count in sorted(declared.items()):
        print(f"  {count} declared: {pattern}")

    # Otherwise, a list of all seeds would excuse anything.
    due = (each for each in declarations if each.seed in range(seeds) and each.pattern.split()[0] == family)
    needless = [each for each in due if each not in used]
    for pattern in sorted({each.pattern for each in needless}):
        print("  NEEDLESSLY DECLARED:", pattern, seed_list(each for each in needless if each.pattern == pattern))

    for symptom in sorted(groups, key=lambda symptom: (GRADES.index(symptom.grade), -len(groups[symptom]), symptom)):
        print_group(symptom, groups[symptom], declarations, lists_seeds)
    return not groups and not needless


def covering(declarations, difference, symptom):
    return [each for each in declarations if each.covers(difference, symptom)]


def seed_list(programs):
    return "seeds=" + ",".join(map(str, sorted(each.seed for each in programs)))


def print_group(symptom, group, declarations, lists_seeds):
    shared = set.intersection(*(found.traits for found in group)) if len(group) >= MIN_GROUP_FOR_CHOICES else set()
    shared -= names(trait for trait in shared if "=" in trait)
    conditions = [seed_list(group)] if lists_seeds else sorted(shared)
    print(f"  {len(group)} UNDECLARED:", group[0].family, *symptom, *conditions)

    # One symptom can have several causes, so each further example lacks a choice of every earlier one.
    for _ in range(4 if symptom.grade == "worse" else 1):
        if group:
            example = group[0].shrunk(symptom, lambda found: not covering(declarations, found, symptom))
            print("   ", *sorted(example.choices), f"(--show '{example.program}')")
            print(*(f"      {line}" for line in example.excerpt(symptom)), sep="\n")
            group = [found for found in group[1:] if not found.traits >= example.choices]
