import contextlib
import io
import unittest

from .overview import Column, overview
from .process import Failed
from .turns import Turns


class System:
    def __init__(self, name, *runs):
        self.name, self.runs = name, iter(runs)

    def measure(self):
        run = next(self.runs)
        if run is None:
            raise Failed("it hung")
        return {"node_cpu_us": 0.25, "node_mb": 40, "lost": 0, "duplicated": 0, "reordered": 0, **run}


def column(load, figures, *systems):
    with contextlib.redirect_stderr(io.StringIO()):
        return Column(load, Turns(load, list(systems), 3, System.measure, str), figures)


class Overview(unittest.TestCase):
    def test_has_medians_and_leaves_a_cell_empty_for_a_system_that_did_not_run(self):
        rate = column("small", [("msg/s", "rate")], System("peer", *[{"rate": 5}] * 3), System("Sinew", {"rate": 1}, {"rate": 9000}, {"rate": 2000}))
        latency = column("slow", [("p50, us", "a"), ("p99, us", "b")], System("Sinew", *[{"a": 1, "b": 2}] * 3))
        self.assertEqual(overview([rate, latency]).splitlines(), [
            "|  | small: msg/s | slow: p50 / p99, us |",
            "|---|---:|---:|",
            "| peer | 5 |  |",
            "| Sinew | 2,000 | 1 / 2 |",
            "| *Sinew: CPU of the nodes, us each / peak, MB* | 0.25 / 40 | 0.25 / 40 |",
        ])

    def test_names_losses_and_failed_runs(self):
        lossy, broken = System("lossy", {"rate": 5, "lost": 7}, None, {"rate": 5, "lost": 1}), System("broken", None, None, None)
        text = overview([column("small", [("msg/s", "rate")], lossy, broken)])
        self.assertIn("| broken | failed |", text)
        self.assertIn("lossy (small): 8 lost, 1 of 3 runs failed. broken (small): 3 of 3 runs failed.", text)
