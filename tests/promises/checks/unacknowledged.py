"""Messages without an acknowledgement ride out elections, restarts and outages."""

from collections.abc import Iterator

from ..history import History, Violation
from ._dropped import dropped

# In these the store has room, and no node stops while it lacks a majority, except by a crash.
MILD_EVENTS = {
    *("kill", "pause", "drain", "rolling-restart", "crash-at-fsync", "slow-disk", "hanging-disk", "lost-for-good", "returns-empty", "rest"),
    *("long-outage", "kill-majority", "partition", "one-way-partition", "join-while-cut-off"),
}


def check(history: History) -> Iterator[Violation]:
    for write in dropped(history):
        event = history.event_at(write.answered)
        if history.is_ordinary or event is None or event.name in MILD_EVENTS:
            yield write.violation("taken by a node that did not crash, but not stored")
