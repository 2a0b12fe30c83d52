"""Each running member confirms a change of the access list. The operator's command does not wait for a key that has ended with its process."""

import re
from collections.abc import Iterator

from ..history import History, Violation
from ..peers.records import Change, Peers


def as_in_list(name: str) -> str:
    return re.sub(r"\W", "-", name)


def may_be_silent(peers: Peers, change: Change) -> set[str]:
    """The names and ids of the nodes that are off but have a saved key, or that come or go during the command."""
    programs = [one for one in peers.programs.values() if one.began < change.ended]
    running = {one.node for one in programs if one.settled < change.began and change.ended < one.ended}
    silent = [one for one in programs if one.node not in running and (one.has_saved_key or change.began < one.ended)]
    return {name for one in silent for name in (as_in_list(one.name), one.node)}


def check(history: History) -> Iterator[Violation]:
    for change in history.peers.changes:
        if names := set(map(as_in_list, change.unconfirmed)) - may_be_silent(history.peers, change):
            example = f"{change.command}: {', '.join(sorted(names))}"
            yield Violation("operator", "a command waits in vain for a node that is running or can never return", change.began, example)
