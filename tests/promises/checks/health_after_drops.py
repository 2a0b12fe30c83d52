"""`sinew check` is not OK for a minute after its node has dropped a message that was meant for a stream."""

import itertools
import math
from collections.abc import Iterator

from ..history import History, Violation
from ._dropped import dropped

WARNS_SECS = 60
SLACK_SECS = 3


def check(history: History) -> Iterator[Violation]:
    if not history.health:
        return

    for write in dropped(history):
        life = history.life_at(write.node, write.answered)
        event = history.event_at(write.answered)
        latest_drop = (event.recovered if event else write.answered) + SLACK_SECS

        # The moment of the drop is not known, so any minute without an OK will do that begins early enough.
        answers = [one for one in history.health if one.node == write.node and write.sent < one.began and one.ended < life.ended]
        oks = [(one.began, one.ended) for one in answers if one.ok]
        pairs = itertools.pairwise([(write.sent, write.sent), *oks, (math.inf, math.inf)])
        if not any(since <= latest_drop and until - since >= WARNS_SECS - SLACK_SECS for (since, _), (_, until) in pairs):
            yield write.violation(f"dropped, but `sinew check` was OK within {WARNS_SECS} s")
