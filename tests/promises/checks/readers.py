"""All nodes have the same stream. Readers and consumers get all of their part of it, and nothing else."""

from collections.abc import Iterator

from ..history import History, Stored, Violation


def check(history: History) -> Iterator[Violation]:
    sent = {write.key: write.sent for write in history.writes}

    def violation(who: str, what: str, message: Stored) -> Violation:
        return Violation(who, what, sent.get((message.publisher, message.number), 0), str(message))

    for node, stream in history.streams.items():
        for message in set(stream) ^ set(history.stream):
            yield violation(node, "has another stream than the first node", message)

    for name, reading in history.readings.items():
        wanted = {message for message in history.stream if message.publisher in reading.publishers}
        for message in wanted - set(reading.messages):
            yield violation(name, "stored, but never delivered", message)
        for message in set(reading.messages) - wanted:
            yield violation(name, "delivered, but not stored", message)
        for at in reading.gaps:
            yield Violation(name, "told of a gap, but nothing was removed", at)

        for before, message in zip(reading.messages, reading.messages[1:], strict=False):
            if reading.once_in_order and message.seq <= before.seq:
                yield violation(name, "read twice or out of order", message)
