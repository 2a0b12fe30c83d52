"""A will never lands after a message of its client's later connection, in the stream or as a retained value."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    for place, statuses in history.statuses.items():
        latest: dict[str, int] = {}
        for device, state, connection, at in statuses:
            if state == "online":
                latest[device] = max(connection, latest.get(device, 0))
            elif connection < latest.get(device, 0):
                yield Violation(device, "a will came after a later connection's message", at, f"{place}: offline {connection} after online {latest[device]}")
