"""A reader that resumes gets each message once and in order, or is told of a gap before the next one."""

from collections.abc import Iterator

from ..history import History, Violation

READER = "http-trimmed"


def check(history: History) -> Iterator[Violation]:
    stored = set(history.trimmed.stored)
    last = None
    is_told = False

    for kind, seq, at in history.trimmed.notices:
        if kind != "message":
            is_told = True
            continue

        if last is not None and seq <= last:
            yield Violation(READER, "read twice or out of order", at, f"{seq} after {last}")
        if last is not None and not is_told and stored.intersection(range(last + 1, seq)):
            yield Violation(READER, "resumed after removed messages without a notice", at, f"{seq} after {last}")

        last = seq
        is_told = False
