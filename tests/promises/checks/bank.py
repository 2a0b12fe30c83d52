"""Transactions keep the sum of the accounts. Each transfer is either still open, or booked once and in full."""

import collections
from collections.abc import Iterator

from ..history import History, Violation


def check(history: History) -> Iterator[Violation]:
    bank = history.bank
    if not bank.is_audited:
        return

    if total := sum(bank.balances.values()):
        yield Violation("python-bank", "the sum has changed", 0, f"by {total}")

    booked = collections.Counter[str]()
    for _, changes in bank.bookings:
        booked.update(changes)
    if dict(booked) != bank.balances:
        yield Violation("python-bank", "the balances differ from the bookings", 0, f"{bank.balances}, not {dict(booked)}")

    times = collections.Counter([*bank.open, *(seq for seq, _ in bank.bookings)])
    for seq in sorted({*bank.ordered, *times}):
        if times[seq] != 1:
            what = "booked twice, or booked and still open" if times[seq] else "finished without a booking"
            yield Violation("python-bank", what, bank.ordered.get(seq, 0), f"job {seq}")
