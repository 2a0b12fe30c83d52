"""A call to all reaches each live provider once, or has a failed answer for that provider's node or for its own.

A provider counts as live from its first answer through the caller's node until its last answer to anybody, within one visit.
A visit is one connection, or several if each drain between them has left the provider without a connection for less than 2 s.
"""

from collections.abc import Iterator

from ..history import Attachment, Call, History, Violation

# The nodes wait 3 s for a provider that a drain has sent away. The rest is for a checker that notices the drain late.
MOVE_SECS = 2
# How far a client's record of its connection may be from what the nodes know: those 3 s, and the checker's delay.
SLACK_SECS = 5


def visits(attachments: list[Attachment]) -> Iterator[list[Attachment]]:
    """Groups the connections of one client."""
    visit: list[Attachment] = []
    for attachment in attachments:
        if visit and not (visit[-1].was_drained and attachment.began - visit[-1].ended < MOVE_SECS):
            yield visit
            visit = []

        visit.append(attachment)

    if visit:
        yield visit


def nodes_during(attachments: list[Attachment], call: Call, slack: float = 0) -> set[str]:
    return {one.node for one in attachments if one.began < call.ended + slack and call.began - slack < one.ended}


def flaws(history: History, provider: str, visit: list[Attachment]) -> Iterator[Violation]:
    names = {life.id: life.node for life in history.lives}
    calls = [call for call in history.calls if visit[0].began < call.began and call.ended < visit[-1].ended]
    last_answer = max((call.began for call in calls if provider in call.answered), default=0)

    # The names of the nodes through which the provider has answered.
    knowing: set[str] = set()
    for call in calls:
        own = nodes_during(history.attachments[call.caller], call)
        through = {names.get(node, node) for node in own}
        hosts = nodes_during(visit, call, SLACK_SECS)
        detail = f"that of {provider}, on {' or '.join(sorted(names.get(node, node) for node in hosts))}"

        if call.answered.count(provider) > 1:
            yield Violation(f"calls.{call.caller}", "a call to all has called a provider twice", call.began, detail)

        if provider in call.answered:
            knowing |= through if len(through) == 1 else set()
        elif through and through <= knowing and call.ended < last_answer and (own | hosts).isdisjoint(call.failed):
            yield Violation(f"calls.{call.caller}", "a call to all has left out a provider silently", call.began, detail)


def check(history: History) -> Iterator[Violation]:
    for provider, attachments in history.attachments.items():
        for visit in visits(attachments):
            yield from flaws(history, provider, visit)
