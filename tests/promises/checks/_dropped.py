"""Which unacknowledged messages a node has dropped."""

from collections.abc import Iterator

from ..history import History, Write


def dropped(history: History) -> Iterator[Write]:
    """Leaves out the last messages before a crash, which may still have been in the node's queue."""
    if history.is_ordinary:
        yield from history.missing("taken")
        return

    copies = history.copies()
    last_stored: dict[tuple[str, float], int] = {}
    for write in history.writes:
        if write.outcome == "taken" and copies[write.key]:
            last_stored[write.publisher, history.life_at(write.node, write.answered).began] = write.number

    for write in history.missing("taken"):
        life = history.life_at(write.node, write.answered)
        was_queued = life.crashed and write.number > last_stored.get((write.publisher, life.began), -1)
        if not was_queued:
            yield write
