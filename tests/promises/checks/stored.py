"""What was acknowledged is stored, under the number that was named. What was refused, or never sent, is not."""

from collections.abc import Iterator

from ..history import History, Stored, Violation, Write


def is_known_loss(history: History, write: Write) -> bool:
    """An old node acknowledges before the write, and so loses messages during a fault. At other times it must lose none."""
    event = history.event_at(write.sent)
    return write.node in history.old_nodes and event is not None and event.name != "rest"


def check(history: History) -> Iterator[Violation]:
    for write in history.missing("acknowledged"):
        if not is_known_loss(history, write):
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
