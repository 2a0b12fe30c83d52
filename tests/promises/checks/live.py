"""For a live subscriber, received + missed = sent, unless it was told of a gap.

A message with an unknown outcome may or may not have been sent, so the sum has a lower and an upper bound.
"""

import bisect
import itertools
from collections.abc import Iterator

from ..history import History, Notice, Violation, Write


def unreceived(history: History, writes: dict[int, Write], numbers: list[int]) -> Iterator[Write]:
    """The acknowledged messages between the received ones, which are sorted."""
    for number in sorted(set(range(numbers[0], numbers[-1])) - set(numbers)):
        write = writes[number]
        following = writes[numbers[bisect.bisect(numbers, number)]]

        # The publisher's node keeps the count, and the manual lets it be lost if that node crashes.
        life = history.life_at(write.node, write.sent)
        if write.outcome == "acknowledged" and not (life.crashed and life.ended < following.answered):
            yield write


def missed(notices: list[Notice]) -> int:
    return sum(notice.value for notice in notices if notice.kind == "missed")


def check(history: History) -> Iterator[Violation]:
    for name, subscription in history.subscriptions.items():
        writes = {write.number: write for write in history.writes + history.live_writes if write.publisher == subscription.publisher}
        messages = [notice for notice in subscription.notices if notice.kind == "message"]
        for before, message in itertools.pairwise(messages):
            if message.value <= before.value:
                yield Violation(name, "received twice or out of order", message.at, f"message {message.value}")

        if len({message.value for message in messages}) + missed(subscription.notices) > len(writes):
            yield Violation(name, "received + missed is more than was sent", subscription.notices[-1].at)

        for _, between_gaps in itertools.groupby(subscription.notices, lambda notice: notice.kind == "gap"):
            notices = list(between_gaps)
            numbers = sorted(notice.value for notice in notices if notice.kind == "message")
            lost = list(unreceived(history, writes, numbers)) if numbers else []

            # A count may come late, but it cannot stand for a message that was sent after it.
            for notice in notices:
                if notice.kind == "missed":
                    end = sum(write.sent < notice.at for write in lost)
                    del lost[max(0, end - notice.value) : end]

            for write in lost:
                yield Violation(name, "neither received nor reported as missed", write.sent, write.payload)
