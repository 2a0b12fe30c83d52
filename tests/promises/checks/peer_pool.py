"""While calls are waiting, each worker of the pool gets some, and no call fails."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    for burst in history.peers.bursts:
        if idle := set(burst.workers) - set(burst.answers):
            yield Violation(burst.caller, "a worker gets no call while calls wait", burst.began, ", ".join(sorted(idle)))
        if strangers := set(burst.answers) - set(burst.workers):
            yield Violation(burst.caller, "a worker outside the realm gets a call", burst.began, ", ".join(sorted(strangers)))
        for error in burst.errors:
            yield Violation(burst.caller, "a call to the pool fails without a fault", burst.began, error)
