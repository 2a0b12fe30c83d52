"""The causes that travel in the text of an error. No other module knows their words."""

from __future__ import annotations

from .errors import Error

# The store does not count an attempt whose reason has these words of its refusal.
_DISKS_FULL = "the disks of the replicas are full"


def with_cause(reason: str, error: BaseException) -> str:
    """The reason of a failed job, with the words that the store needs to find in it."""
    return f"{_DISKS_FULL}: {reason}" if _DISKS_FULL not in reason and _is_due_to_full_disks(error) else reason


def _is_due_to_full_disks(error: BaseException | None) -> bool:
    """A handler may have wrapped the store's refusal in an error of its own."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, Error) and _DISKS_FULL in str(error):
            return True
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return False
