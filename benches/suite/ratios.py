"""Statistics of two builds measured in pairs: the median ratio and its confidence interval.

Uses no clock and no randomness. A ratio is the new build's figure divided by the old build's.
"""

import dataclasses
import math
import statistics

SURE = 0.95
# With fewer pairs, even the full range of the ratios covers less than 95 %.
LEAST_PAIRS = 6


@dataclasses.dataclass(frozen=True)
class Verdict:
    """The median of new/old, the ends of its 95 % interval, and whether the whole interval is worse than the limit allows."""

    ratio: float
    low: float
    high: float
    worse: bool


def coverage(n, rank):
    """The probability that the median lies between the rank-th smallest and rank-th largest value, for any distribution."""
    return 1 - 2 * sum(math.comb(n, less) for less in range(rank)) / 2**n


def interval(values):
    """The 95 % interval of the median, between the two pairs of order statistics whose coverage is next to it.

    Hettmansperger and Sheather, "Confidence intervals based on interpolated order statistics" (1986). Order statistics alone
    would be sure to 93 or to 99 % with 11 values, and nothing in between.
    """
    n, ordered = len(values), sorted(values)
    if n < LEAST_PAIRS:
        raise ValueError(f"{n} values are too few for an interval of 95 %: {LEAST_PAIRS} at least")
    rank = max(rank for rank in range(1, n // 2 + 1) if coverage(n, rank) >= SURE)
    # The interpolation weight between the wider interval and the narrower one.
    share = (coverage(n, rank) - SURE) / (coverage(n, rank) - coverage(n, rank + 1))
    inward = (n - rank) * share / (rank + (n - 2 * rank) * share)
    low = ordered[rank - 1] + inward * (ordered[rank] - ordered[rank - 1])
    high = ordered[n - rank] - inward * (ordered[n - rank] - ordered[n - rank - 1])
    return low, high


def judge(pairs, more_is_better, limit):
    """`pairs` of (old, new); `limit` is the share by which the new build may be worse, 0.03 for 3 %."""
    ratios = [new / old for old, new in pairs]
    low, high = interval(ratios)
    worse = high < 1 - limit if more_is_better else low > 1 + limit
    return Verdict(statistics.median(ratios), low, high, worse)
