"""Runs a program in the old binary and in the new one. `src/main.rs` describes the protocol."""

import signal
import subprocess
import sys

from . import rewordings

# A real deadlock blocks the thread, so the simulator can't report it.
MAX_SECONDS = 600


class Sides:
    def __init__(self, old, new):
        self.rewordings = rewordings.parse(rewordings.FILE.read_text())
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "encoding": "utf-8", "bufsize": 1}
        self.processes = [subprocess.Popen([binary], **pipes) for binary in (old, new)]

        old_families, new_families = (process.stdout.readline().split() for process in self.processes)
        if not old_families or not set(old_families) <= set(new_families):
            sys.exit(f"error: the binaries have the families {old_families} and {new_families}, expected all of the first in the second")
        for family in new_families:
            if family not in old_families:
                print(f"{family.partition('=')[0]}: not compared, since the base lacks its component")
        self.seeds = {name: int(seeds) for name, seeds in (family.split("=") for family in old_families)}

    def close(self):
        for process in self.processes:
            # After a crash of one side, the other may be stuck in the same program.
            process.kill()
            process.communicate()

    def run(self, program):
        """Returns the lines that each side prints: its choices, and then its history."""
        for process in self.processes:
            print(program, file=process.stdin)
        return [rewordings.undo(self.rewordings, read(process, program)) for process in self.processes]


def read(process, program):
    signal.signal(signal.SIGALRM, lambda *_: process.kill())
    signal.alarm(MAX_SECONDS)
    lines = [process.stdout.readline()]
    while (line := process.stdout.readline()) != "\n":
        if not line:
            sys.exit(f"error: `{program}` crashed or hung in {process.args[0]}")
        lines.append(line[:-1])
    signal.alarm(0)
    return lines
