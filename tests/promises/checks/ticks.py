"""No tick of a schedule fires twice."""

from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    jobs: dict[str, int] = {}
    for tick in history.ticks:
        if jobs.setdefault(tick.due, tick.seq) != tick.seq:
            yield Violation("python-ticks", "a tick has fired twice", tick.seen, f"{tick} and job {jobs[tick.due]}")
