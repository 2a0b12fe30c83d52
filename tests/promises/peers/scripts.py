"""Starts the scripts, which embed a node, do one or two things and exit."""

import itertools
import math
import random

from ..history import now
from .machine import Machine
from .running import Running

# Each step is the first in one script, where it meets a node that is still joining. A publish is also the last, where it meets the exit.
STEPS = [("plain",), ("lookup", "acked"), ("acked",), ("gather", "retain"), ("call", "plain")]
# Longer than the deadlines of two steps, of joining and of closing.
STUCK_SECS = 150
SPREAD_SECS = 0.5


class Scripts:
    """Runs scripts on one host in rounds. The scripts of a round start within half a second, so that one joins while another leaves."""

    def __init__(self, machine: Machine, chance: random.Random, per_round: int, pause_secs: float, first_step: int = 0) -> None:
        self.machine = machine
        self.chance = chance
        self.per_round = per_round
        self.pause_secs = pause_secs
        self.steps = itertools.cycle(STEPS[first_step:] + STEPS[:first_step])
        self.round: list[Running] = []
        self.starts: list[float] = []
        # When the last round that has ended began.
        self.last_began = -math.inf
        self.plan(now())

    def plan(self, first: float) -> None:
        self.starts = sorted(first + self.chance.uniform(0, SPREAD_SECS) for _ in range(self.per_round))

    def hurry(self) -> None:
        """Ends the pause between two rounds."""
        if not self.round and abs(self.starts[0] - now()) > SPREAD_SECS:
            self.plan(now())

    def alive(self) -> list[Running]:
        return [script for script in self.round if script in self.machine.running]

    def poll(self, may_start: bool) -> None:
        while may_start and self.starts and self.starts[0] <= now():
            del self.starts[0]
            self.round.append(self.machine.start_script(next(self.steps)))

        for script in self.alive():
            if now() > script.program.began + STUCK_SECS:
                script.fail(f"the script did not end within {STUCK_SECS} s", script.program.began, script.process.complaint())
                script.kill()

        if not self.starts and not self.alive():
            self.last_began = self.round[0].program.began
            self.round = []
            self.plan(now() + self.pause_secs)
