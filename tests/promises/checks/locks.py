"""Two grants of one lock never overlap, and a later grant has a higher revision."""

import itertools
from collections.abc import Iterator

from ..history import Grant, History, Violation

# The log's time may take a small step at an election.
SLACK_SECS = 1


def end_of(grant: Grant) -> float:
    return min(grant.released, grant.expires - SLACK_SECS)


def check(history: History) -> Iterator[Violation]:
    for first, second in itertools.combinations(sorted(history.grants, key=lambda grant: grant.granted), 2):
        # An answer may come so late that its grant is over.
        if second.granted < min(end_of(first), end_of(second)):
            yield Violation(second.holder, "granted a lock that was held", second.granted, str(first))
        elif first.granted < second.asked and second.revision <= first.revision:
            yield Violation(second.holder, "a later grant has no higher revision", second.granted, str(first))
