"""Two builds of Sinew in turn: is the new one slower than the old one?

A pair is one run of each build in fresh processes, back to back and in alternating order, so that drift in the machine's speed
cancels out in their ratio. In the one-core rows both builds run at once and the scheduler alternates them every few
milliseconds. That cancels more noise: these rows resolve a few percent even on a busy machine.
"""

import dataclasses
import json
import os
import statistics
import time

from . import messages, one_core, ratios
from .messages import Load
from .process import Failed, allow_many_files, foreign_secs, say
from .report import number
from .sinew import Sinew

# The target duration of a run, and the most deliveries and bytes in the run that calibrates it.
SECS, TRIAL, TRIAL_BYTES = 1.5, 100_000, 128 << 20
# A pair is repeated when the host took more than this share of the cores' time from one of its runs ...
STOLEN = 0.01
# ... but at most half of a row's pairs are repeated. After that, the least disturbed pairs are used.
REPEATED = 0.5
# Warn if other programs use at least this share of the cores.
FOREIGN = 0.1


@dataclasses.dataclass(frozen=True)
class Figure:
    key: str
    name: str
    more_is_better: bool = False
    judged: bool = True


THROUGHPUT = Figure("msgs_per_s", "msg/s", more_is_better=True)
CPU = Figure("node_cpu_us", "node CPU, us/msg")
ALL_CPU = Figure("cpu_ns", "all CPU, ns/msg")
P50 = Figure("p50_us", "p50, us")
P99 = Figure("p99_us", "p99, us", judged=False)


@dataclasses.dataclass(frozen=True)
class Row:
    """A load over one transport."""

    title: str
    transport: str
    load: Load
    one_core: bool = False

    def figures(self):
        if self.one_core:
            return (ALL_CPU,)
        return (P50, P99, CPU) if self.load.rate else (THROUGHPUT, CPU)


class Builds:
    """The two binaries, and the choice of client binary for each. With `realm`, the new one has an access list."""

    def __init__(self, old, new, clients, realm=None):
        self.realms = {"old": None, "new": realm}
        self.programs = {"old": old, "new": new}
        self.clients = {side: self.programs.get(clients, program) for side, program in self.programs.items()}

    def system(self, side, row):
        return Sinew(self.programs[side], row.transport, clients=self.clients[side], realm=self.realms[side])

    def measure(self, side, row, count):
        try:
            result = messages.measure(self.system(side, row), dataclasses.replace(row.load, count=count))
        except (Failed, OSError, ValueError) as error:
            raise Failed(f"the {side} build: {error}") from error
        if any(result[key] for key in messages.HARM):
            raise Failed(f"the {side} build: {messages.harm(result)}, of {result['expected']:,} messages")
        result["stolen"] = result["stolen_ms"] / 1e3 / result["secs"] / os.cpu_count()
        return result

    def pairs(self, row, wanted):
        """The pairs of a row that the host disturbed least."""
        if row.one_core:
            return [self.on_one_core(("old", "new") if n % 2 else ("new", "old"), row) for n in range(wanted)]
        # The first pair warms the caches and calibrates the message count. It is not counted.
        count = max(min(TRIAL, TRIAL_BYTES // row.load.size) // row.load.subscribers, 1)
        pair, done, calm = self.pair(("old", "new"), row, count), [], 0
        while calm < wanted and len(done) < wanted * (1 + REPEATED):
            pace = row.load.rate or min(pair[side]["msgs_per_s"] for side in self.programs) / row.load.subscribers
            pair = self.pair(("old", "new") if len(done) % 2 else ("new", "old"), row, max(int(SECS * pace), 1))
            done.append(pair)
            calm += pair["stolen"] <= STOLEN
        calmest = sorted(done, key=lambda pair: pair["stolen"])[:wanted]
        return [pair for pair in done if pair in calmest]

    def on_one_core(self, order, row):
        costs = one_core.measure([self.system(side, row) for side in order], row.load.size)
        return {**{side: {"cpu_ns": cost} for side, cost in zip(order, costs)}, "stolen": 0}

    def pair(self, order, row, count):
        pair = {side: self.measure(side, row, count) for side in order}
        return {**pair, "stolen": max(one["stolen"] for one in pair.values())}


def judged(row, figure, pairs, limit):
    """A line of the report."""
    both = [(pair["old"][figure.key], pair["new"][figure.key]) for pair in pairs]
    verdict = ratios.judge(both, figure.more_is_better, limit / 100)
    old, new = (statistics.median(side) for side in zip(*both))
    return {"row": row.title, "figure": figure.name, "old": old, "new": new, "ratio": verdict.ratio, "low": verdict.low,
            "high": verdict.high, "ok": not (figure.judged and verdict.worse), "judged": figure.judged, "pairs": both,
            "stolen": max(pair["stolen"] for pair in pairs)}


def line(one):
    outcome = ("PASS" if one["ok"] else "FAIL") if one["judged"] else "not judged"
    return (f"{one['row']:38} {one['figure']:17} {number(one['old']):>12} {number(one['new']):>12} {one['ratio']:7.3f}  "
            f"{one['low']:.3f} - {one['high']:.3f}  {outcome}")


def compare(builds, rows, wanted, limit, report):
    """Measures all rows, prints a line for each figure, writes the report; returns whether one is worse."""
    allow_many_files()
    print(f"{'':38} {'median of':17} {'old':>12} {'new':>12} {'new/old':>7}  95 % interval", flush=True)
    lines = []
    for row in rows:
        begin, foreign = time.monotonic(), foreign_secs()
        try:
            pairs = builds.pairs(row, wanted)
        except Failed as error:
            lines.append({"row": row.title, "error": str(error), "ok": False})
            print(f"{row.title:38} FAIL: {error}", flush=True)
            continue
        for figure in row.figures():
            lines.append(judged(row, figure, pairs, limit))
            print(line(lines[-1]), flush=True)
        foreign = (foreign_secs() - foreign) / (time.monotonic() - begin) / os.cpu_count()
        if foreign > FOREIGN and not row.one_core:
            say(f"  other programs took {100 * foreign:.0f} % of the cores: on a quiet machine the intervals are narrower")
        disturbed = sum(pair["stolen"] > STOLEN for pair in pairs)
        if disturbed:
            say(f"  the host took up to {100 * max(pair['stolen'] for pair in pairs):.0f} % of the cores in {disturbed} of {wanted} pairs")
    ok = all(one["ok"] for one in lines)
    report.parent.mkdir(parents=True, exist_ok=True)
    report.write_text(json.dumps({
        "ok": ok, "limit_percent": limit, "pairs": wanted, "cores": os.cpu_count(),
        **{side: str(program) for side, program in builds.programs.items()}, "rows": lines,
    }, indent=1))
    say(f"\n{'PASS' if ok else 'FAIL'}: a figure fails when its whole interval is more than {limit:g} % worse. Report: {report}")
    return not ok
