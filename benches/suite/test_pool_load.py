"""The load of `benches/services/pool` is what it says, and so is the queue that it is compared with."""

import statistics
import unittest

from .pool_load import Call, draw, draw_equal, percentile, refused_by_shared_queue, shared_queue


class PoolLoad(unittest.TestCase):
    def test_a_seed_gives_the_same_calls_at_the_stated_load(self):
        calls = draw(1, 3000, 8, 0.8)
        works = [call.work for call in calls]

        self.assertEqual(calls, draw(1, 3000, 8, 0.8))
        self.assertNotEqual(calls, draw(2, 3000, 8, 0.8))
        self.assertAlmostEqual(sum(works) / (8 * calls[-1].arrival), 0.8)
        self.assertTrue(0.01 <= min(works) < 0.011 and 1.9 < max(works) <= 2)
        self.assertAlmostEqual(statistics.median(works), (0.01 * 2) ** 0.5, delta=0.02)

    def test_a_waiting_call_takes_the_first_worker_that_is_free(self):
        calls = [Call(0, 10), Call(0, 2), Call(1, 3), Call(1, 1), Call(20, 1)]

        self.assertEqual(shared_queue(calls, 2), [10, 2, 4, 5, 1])

    def test_equal_calls_have_the_stated_load(self):
        self.assertAlmostEqual(draw_equal(1, 720, 24, 2, 4)[-1].arrival, 60)

    def test_a_refused_call_occupies_no_worker(self):
        self.assertEqual(refused_by_shared_queue([Call(0, 4), Call(0, 4), Call(0, 4), Call(2, 4)], 1, 10), 1)

    def test_one_in_a_hundred_is_above_the_99th_percentile(self):
        self.assertEqual(percentile(range(3000, 0, -1), 99), 2970)
        self.assertEqual(percentile([7], 99), 7)
