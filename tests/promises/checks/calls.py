"""A call to all reaches each live provider, or has a failed answer for that provider's node or for its own.

A provider counts as live from its first answer to this caller until its last answer to anybody, within one life of its node.
"""

from collections.abc import Iterator

from ..history import Call, History, Life, Violation


def says_so(history: History, call: Call, provider: Life) -> bool:
    own = [history.life_at(call.node, at).id for at in (call.began, call.ended)]
    return any(node in call.failed for node in (provider.id, *own))


def check(history: History) -> Iterator[Violation]:
    for life in history.lives:
        calls = [call for call in history.calls if life.began < call.began and call.ended < life.ended]
        last_answer = max((call.began for call in calls if life.node in call.answered), default=0)

        knowing = set()
        for call in calls:
            if life.node in call.answered:
                knowing.add(call.node)
            elif call.node in knowing - set(history.old_nodes) and call.ended < last_answer and not says_so(history, call, life):
                yield Violation(f"calls.{call.node}", "a call to all has left out a provider silently", call.began, f"on {life.node}")
