"""`sinew check` is not OK while the writes of its node's clients have failed for more than 15 s."""

import bisect
from collections.abc import Iterator

from ..history import History, Violation

FAILING_SECS = 15
# A node learns of a write later than its client, and of a success earlier.
SLACK_SECS = 2


def check(history: History) -> Iterator[Violation]:
    copies = history.copies()
    acknowledging = {write.publisher for write in history.writes if write.outcome == "acknowledged"}

    for node in sorted({health.node for health in history.health}):
        writes = [write for write in history.writes if write.node == node and write.publisher in acknowledging]
        attempts = sorted(write.sent for write in writes)
        successes = sorted([0, *(write.answered for write in writes if write.outcome == "acknowledged" and copies[write.key])])

        for health in history.health:
            if health.node != node or not health.ok:
                continue

            last_success = successes[bisect.bisect(successes, health.ended + SLACK_SECS) - 1]
            first_failure = bisect.bisect(attempts, max(last_success, history.life_at(node, health.ended).began))
            if first_failure < len(attempts) and (secs := health.began - attempts[first_failure]) > FAILING_SECS + SLACK_SECS:
                yield Violation(node, "`sinew check` is OK while writes fail", health.began, f"for {secs:.0f} s")
