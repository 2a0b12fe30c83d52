"""After each event, all nodes have the last retained values. A connected device is "online", and a dead one "offline", in the stream too."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    for value in history.values:
        if not value.is_right:
            yield Violation(value.client, "its last value is wrong", value.at, f"{value.place}: {value.found!r} instead of {value.expected!r}")
