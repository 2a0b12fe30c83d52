"""`python3 -m unittest discover -s benches/suite -t benches`"""

import random
import statistics
import unittest

from suite.ratios import LEAST_PAIRS, coverage, interval, judge

TRIALS = 1_000


def pairs(chance, slower, n=11, noise=0.05):
    """Two builds on a machine whose speed drifts. Noise common to a pair cancels out; the noise of each run does not."""
    for _ in range(n):
        mood = chance.lognormvariate(0, 0.3)
        yield tuple(1e6 * mood * speed * chance.lognormvariate(0, noise / 2**0.5) for speed in (1, 1 - slower))


class Ratios(unittest.TestCase):
    def test_order_statistics_cover_what_the_binomial_distribution_says(self):
        self.assertAlmostEqual(coverage(11, 2), 1 - 2 * (1 + 11) / 2048)
        self.assertAlmostEqual(coverage(11, 3), 1 - 2 * (1 + 11 + 55) / 2048)

    def test_interval_holds_the_true_median_in_95_of_100(self):
        chance = random.Random(1)
        shapes = {
            "even": lambda: chance.gauss(0, 1),
            "two-tailed": lambda: chance.gauss(0, 1) / max(abs(chance.gauss(0, 1)), 1e-9),
            "one-sided": lambda: chance.expovariate(1) - 0.6931471805599453,
        }
        for name, draw in shapes.items():
            for n in (LEAST_PAIRS, 11, 20, 41):
                with self.subTest(shape=name, n=n):
                    held = 0
                    for _ in range(TRIALS):
                        low, high = interval([draw() for _ in range(n)])
                        held += low <= 0 <= high
                    self.assertAlmostEqual(held / TRIALS, 0.95, delta=0.02)

    def test_interval_is_around_the_median_and_within_the_values(self):
        chance = random.Random(2)
        for n in range(LEAST_PAIRS, 60):
            values = [chance.random() for _ in range(n)]
            low, high = interval(values)
            self.assertTrue(min(values) <= low <= statistics.median(values) <= high <= max(values))

    def test_too_few_pairs_are_refused(self):
        with self.assertRaises(ValueError):
            interval([1.0] * (LEAST_PAIRS - 1))

    def failures(self, slower, more_is_better=True, limit=0.03):
        chance, found = random.Random(3), 0
        for _ in range(TRIALS):
            measured = list(pairs(chance, slower))
            if not more_is_better:
                measured = [(1 / old, 1 / new) for old, new in measured]
            found += judge(measured, more_is_better, limit).worse
        return found / TRIALS

    def test_an_equal_or_faster_build_passes(self):
        for more_is_better in (True, False):
            self.assertLess(self.failures(0, more_is_better), 0.002)
            self.assertEqual(self.failures(-0.1, more_is_better), 0)

    def test_a_build_at_the_limit_fails_in_one_of_forty(self):
        self.assertLess(self.failures(0.03), 0.04)

    def test_a_much_slower_build_fails(self):
        for more_is_better in (True, False):
            self.assertGreater(self.failures(0.15, more_is_better), 0.99)

    def test_one_wild_pair_changes_little(self):
        measured = [(100, 100 + number % 3) for number in range(10)] + [(100, 1)]
        self.assertFalse(judge(measured, True, 0.03).worse)


if __name__ == "__main__":
    unittest.main()
