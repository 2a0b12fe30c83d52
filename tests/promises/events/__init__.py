"""An event is a file with `happen(cluster, chance)`, which returns when its fault is over and all nodes run.

It may set `LEAST_NODES`, `NEEDS_IMAGES` and `NEEDS_LOGINS`.
"""

from collections.abc import Callable

from suite.process import Failed, wait_until

from ..rig.host import PATIENCE_SECS

# Long enough for a `sinew check` after writes have failed for 15 s.
LONG_FAULT_SECS = 26


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise Failed(problem)


def until(what: str, condition: Callable[[], object]) -> None:
    wait_until(what, condition, PATIENCE_SECS, 0.5)
