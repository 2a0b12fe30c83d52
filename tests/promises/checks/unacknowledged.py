"""Messages without an acknowledgement ride out elections, restarts and outages."""

from collections.abc import Iterator

from ..history import History, Violation, Write
from ._dropped import dropped

# Seconds after which 0.1.3 gives up a plain NATS publish.
OLD_PATIENCE = 15

# In these the store has room, and no node stops while it lacks a majority, except by a crash.
MILD_EVENTS = {
    *("kill", "pause", "drain", "rolling-restart", "crash-at-fsync", "slow-disk", "hanging-disk", "lost-for-good", "returns-empty", "rest"),
    *("long-outage", "kill-majority", "partition", "one-way-partition", "join-while-cut-off"),
}


def outlasted_old_patience(history: History, write: Write) -> bool:
    """Whether its node of 0.1.3 has stored nothing for that long."""
    until = write.sent + OLD_PATIENCE
    event = history.event_at(write.answered)
    if write.publisher not in history.impatient or event is None or event.recovered <= until:
        return False

    stored = (other for other in history.writes if other.node == write.node and other.outcome == "acknowledged")
    return not any(write.answered < other.sent and other.answered < until for other in stored)


def check(history: History) -> Iterator[Violation]:
    for write in dropped(history):
        if outlasted_old_patience(history, write):
            continue

        event = history.event_at(write.answered)
        if history.is_ordinary or event is None or event.name in MILD_EVENTS:
            yield write.violation("taken by a node that did not crash, but not stored")
