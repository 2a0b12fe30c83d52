"""Each acknowledged message that a disk still has crosses the uplink once, or is counted as missed."""

import collections
from collections.abc import Iterator

from ..history import Comparison, History, Violation


def faults(comparison: Comparison) -> list[Violation]:
    found = collections.Counter(comparison.found)
    missing = [message for message in comparison.owed if not found[message]]
    groups = {
        "neither there nor counted as missed": missing if len(missing) > comparison.missed else [],
        "copied twice": [message for message, count in found.items() if count > 1],
        "not in the source": sorted(found.keys() - comparison.owed) if comparison.is_exact else [],
    }
    return [Violation(comparison.copy, what, comparison.at, message) for what, messages in groups.items() for message in messages]


def check(history: History) -> Iterator[Violation]:
    for comparison in history.comparisons:
        yield from faults(comparison)
