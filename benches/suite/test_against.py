"""The run that calibrates a comparison of two builds is short for every load."""

import unittest

from . import against
from .messages import Load


class Counting(against.Builds):
    def __init__(self) -> None:
        super().__init__("old", "new", "own")
        self.counts: list[int] = []

    def measure(self, side: str, row: against.Row, count: int) -> dict[str, float]:
        self.counts.append(count)
        return {"msgs_per_s": 1000, "stolen": 0}


def trial(load: Load) -> int:
    builds = Counting()
    builds.pairs(against.Row("a row", "quic", load), 1)
    return builds.counts[0]


class Calibration(unittest.TestCase):
    def test_small_messages_are_bounded_by_their_deliveries(self) -> None:
        self.assertEqual(trial(Load(0)), 100_000)
        self.assertEqual(trial(Load(0, subscribers=1000)), 100)

    def test_large_messages_are_bounded_by_their_bytes(self) -> None:
        self.assertEqual(trial(Load(0, size=256 << 10)), 512)
        self.assertEqual(trial(Load(0, size=256 << 10, subscribers=1000)), 1)
