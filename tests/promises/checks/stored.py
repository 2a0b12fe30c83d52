"""What was acknowledged is stored, under the number that was named. What was refused, or never sent, is not."""

from collections.abc import Iterator

from ..history import History, Stored, Violation


def check(history: History) -> Iterator[Violation]:
    for write in history.missing("acknowledged"):
        yield write.violation("acknowledged, but not stored")

    copies = history.copies()
    stream = set(history.stream)
    for write in history.writes:
        if copies[write.key] and write.outcome == "refused":
            yield write.violation("refused, but stored")
        if copies[write.key] and write.seq is not None and Stored(write.seq, *write.key) not in stream:
            yield write.violation("stored under another number than was acknowledged")

    for publisher, number in copies.keys() - {write.key for write in history.writes}:
        yield Violation(publisher, "stored, but never sent", 0, f"message {number}")
