"""`sinew check` is OK again at most 90 s after a fault has ended."""

import math
from collections.abc import Iterator

from ..history import History, Violation

WELL_AGAIN_SECS = 90


def check(history: History) -> Iterator[Violation]:
    faults = [event for event in history.events if event.name != "rest"]
    calm_times = zip([0, *(fault.ended for fault in faults)], [*(fault.began for fault in faults), math.inf], strict=True)

    for since, until in calm_times:
        for health in history.health:
            if not health.ok and since + WELL_AGAIN_SECS < health.began and health.ended < until:
                yield Violation(health.node, f"`sinew check` is not OK {WELL_AGAIN_SECS} s after the fault", health.began, health.text)
