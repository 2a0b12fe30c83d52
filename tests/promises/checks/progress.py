"""Every client has got something done, because an empty history passes all other checks."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    unstored = {write.publisher for write in history.writes} - {message.publisher for message in history.stream}
    for client, successes in history.successes.items():
        if not successes or client in unstored:
            yield Violation(client, "made no progress", 0)
