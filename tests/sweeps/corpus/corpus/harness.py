"""Builds today's harness around the controller of any commit, and runs it."""

import hashlib
import json
import re
import subprocess
import sys
from collections import namedtuple
from functools import cache
from pathlib import Path

FOLDER = Path(__file__).resolve().parent.parent
ROOT = FOLDER.parents[2]
MAIN = "tests/sweeps/corpus/src/main.rs"
# The paths that `src/limit.rs` includes.
LIBRARY = ["src/limit/adaptive_concurrency/controller", "src/limit/margin.rs"]

# `src/score.rs` explains these.
Score = namedtuple("Score", "goodput p99 least_share recovery digest")


class Harness:
    """The harness for a commit, or for the working tree if it is `None`.

    Its program and its results are kept in the target directory, under a hash of the code."""

    def __init__(self, commit=None):
        self.sources = in_tree(["tests/sweeps/corpus/src"]) | (in_commit(commit, LIBRARY) if commit else in_tree(LIBRARY))
        code = sorted((path, re.sub(r"(?m)^\s*//.*\n", "", text)) for path, text in self.sources.items())
        self.folder = target() / hashlib.sha256(repr((code, output("rustc", "-vV"))).encode()).hexdigest()[:16]

        self.saved = self.folder / "results"
        lines = self.saved.read_text().splitlines(keepends=True) if self.saved.exists() else []
        # An interrupted run can leave half a line.
        self.results = dict(line[:-1].split("\t") for line in lines if line.endswith("\n") and line.count("\t") == 1)

    def has_the_code_of(self, other):
        return self.folder == other.folder

    def describe(self, numbers):
        """Returns the parameters of each service, as text."""
        replies = self.request([f"describe {number}" for number in numbers])
        return {number: dict(re.findall(r"(\w+): ([\w.]+)", reply)) for number, reply in zip(numbers, replies)}

    def run(self, limits, seeds):
        """Runs each service behind its limit in the dictionary `limits`, and returns its scores, one for each seed."""
        replies = iter(self.request([f"run {number} {seed} {limit}" for number, limit in limits.items() for seed in seeds]))
        return {number: [parse_score(next(replies)) for _ in seeds] for number in limits}

    def request(self, requests):
        if missing := [request for request in requests if request not in self.results]:
            replies = output(self.build(), input="\n".join(missing)).splitlines()
            self.results.update(zip(missing, replies))
            with self.saved.open("a") as file:
                file.writelines(f"{request}\t{reply}\n" for request, reply in zip(missing, replies))
        return [self.results[request] for request in requests]

    def build(self):
        program = self.folder / "corpus"
        if not program.exists():
            for path, text in self.sources.items():
                (self.folder / path).parent.mkdir(parents=True, exist_ok=True)
                (self.folder / path).write_text(text, "utf-8")
            partial = program.with_suffix(".partial")
            output("rustc", "--edition=2024", "-O", "-Ccodegen-units=1", "-Cpanic=abort", self.folder / MAIN, "-o", partial)
            partial.rename(program)
        return program


def parse_score(reply):
    *figures, digest = reply.split()
    return Score(*map(float, figures), digest)


def in_tree(paths):
    files = (file for path in paths for file in [ROOT / path, *(ROOT / path).rglob("*")] if file.suffix == ".rs")
    return {file.relative_to(ROOT).as_posix(): file.read_text("utf-8") for file in files}


def in_commit(commit, paths):
    """Returns the files by today's paths. The commits that we compare with may have them in `core/`."""
    files = output("git", "ls-tree", "-r", "--name-only", commit, "--", *paths, *(f"core/{path}" for path in paths)).splitlines()
    return {file.removeprefix("core/"): output("git", "show", f"{commit}:{file}") for file in files}


def full_hash(commit):
    return output("git", "rev-parse", "--verify", f"{commit}^{{commit}}").strip()


@cache
def target():
    return Path(json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["target_directory"]) / "corpus"


def output(*command, **options):
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, encoding="utf-8", **options)
    if result.returncode != 0:
        sys.exit(f"error: `{' '.join(map(str, command))}` failed")
    return result.stdout
