"""A message is stored twice only if its client sent it again without an id."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    copies = history.copies()
    for write in history.writes:
        if copies[write.key] > write.sends:
            yield write.violation("stored twice")
