"""Messages without an acknowledgement ride out elections and restarts."""

from collections.abc import Iterator

from ..history import History, Violation
from ._dropped import dropped

# In these a majority stays up, and has room.
MILD_EVENTS = {"kill", "pause", "drain", "rolling-restart", "crash-at-fsync", "slow-disk", "hanging-disk", "lost-for-good", "returns-empty", "rest"}


def check(history: History) -> Iterator[Violation]:
    for write in dropped(history):
        event = history.event_at(write.answered)
        if event is None or event.name in MILD_EVENTS:
            yield write.violation("taken by a node that did not crash, but not stored")
