"""On a thin link with dropouts, the messages that were received and those that were reported as missed add up to those sent."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    for topic, feed in history.peers.feeds.items():
        counts = f"sent {feed.sent}, received {len(feed.numbers)}, reported {feed.missed}"
        if len(feed.numbers) + feed.missed != feed.sent:
            yield Violation(topic, "received plus reported differs from sent", feed.ended, counts)
        if feed.sent and not feed.numbers:
            yield Violation(topic, "nothing crosses the thin link", feed.ended, counts)
        if feed.numbers != sorted(set(feed.numbers)):
            yield Violation(topic, "received twice or out of order", feed.ended, counts)
