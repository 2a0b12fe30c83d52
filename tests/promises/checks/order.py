"""The first copies of a publisher's messages are stored in the order in which it sent them."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    # A message that its client has given up may still be on its way, on another connection than the next one.
    unseen = {write.key: write for write in history.writes if write.outcome != "unknown" or write.always_in_order}

    highest: dict[str, int] = {}
    for _, publisher, number in history.stream:
        if write := unseen.pop((publisher, number), None):
            if number < highest.get(publisher, 0):
                yield write.violation("stored after a later message")
            highest[publisher] = max(number, highest.get(publisher, 0))
