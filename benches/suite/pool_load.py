"""The calls of `benches/services/pool`, and how long they take in one ideal shared queue."""

import heapq
import itertools
import math
import random
from collections.abc import Sequence
from typing import NamedTuple

SHORTEST_SECS = 0.01
LONGEST_SECS = 2.0


class Call(NamedTuple):
    """In seconds: when the call is made, and how long it occupies a worker."""

    arrival: float
    work: float


def draw(seed: int, count: int, workers: int, load: float) -> list[Call]:
    """Poisson arrivals with log-uniform work. The gaps are scaled so that every seed has exactly this load."""
    chance = random.Random(seed)
    works = [math.exp(chance.uniform(math.log(SHORTEST_SECS), math.log(LONGEST_SECS))) for _ in range(count)]
    gaps = [chance.expovariate(1) for _ in range(count)]

    scale = sum(works) / (workers * load) / sum(gaps)
    return [Call(arrival * scale, work) for arrival, work in zip(itertools.accumulate(gaps), works, strict=True)]


def shared_queue(calls: Sequence[Call], workers: int) -> list[float]:
    """The response time of each call, if the oldest call always goes to the first free worker without any delay."""
    free_at = [0.0] * workers
    times = []
    for call in calls:
        end = max(call.arrival, free_at[0]) + call.work
        heapq.heapreplace(free_at, end)
        times.append(end - call.arrival)

    return times


def draw_equal(seed: int, count: int, workers: int, load: float, work: float) -> list[Call]:
    """Like `draw`, with calls that all take the same time."""
    calls = draw(seed, count, workers, load)
    scale = work * count / sum(call.work for call in calls)
    return [Call(call.arrival * scale, work) for call in calls]


def refused_by_shared_queue(calls: Sequence[Call], workers: int, deadline: float) -> int:
    """How many calls fail in a shared queue that refuses exactly the calls which would miss the deadline."""
    free_at = [0.0] * workers
    refused = 0
    for call in calls:
        end = max(call.arrival, free_at[0]) + call.work
        if end - call.arrival > deadline:
            refused += 1
        else:
            heapq.heapreplace(free_at, end)

    return refused


def percentile(times: Sequence[float], percent: int) -> float:
    """By the nearest rank."""
    return sorted(times)[math.ceil(len(times) * percent / 100) - 1]
