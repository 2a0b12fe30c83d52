"""Once `sinew revoke` has returned, nothing passes between the device and the realm. All other programs go on, even while the command runs."""

from collections.abc import Iterator

from ..history import Event, History, Violation
from ..peers.records import Peers, Revocation
from ._faults import faults_of_message, faults_of_question, questions_of_members
from .peer_messages import describe, losses
from .peer_questions import live_providers


def leaks(peers: Peers, revocation: Revocation) -> Iterator[Violation]:
    """The device's programs may still reach each other."""
    revoked = {one.name for one in peers.programs.values() if one.device == revocation.device}
    nodes = {peers.programs[name].node for name in revoked}

    later = {message.payload: message for message in peers.messages if message.began > revocation.ended}
    for inbox in peers.inboxes:
        for message in (later[payload] for payload in inbox.payloads if payload in later):
            if (inbox.subscriber in revoked) != (message.publisher in revoked):
                what = "a revoked device gets a message" if inbox.subscriber in revoked else "a message of a revoked device is delivered"
                yield Violation(inbox.subscriber, what, message.began, f"'{message.payload}'")

    for question in peers.questions:
        is_revoked = question.asker in revoked
        across = [node for node in question.found if (node in nodes) != is_revoked]
        # Nobody can take from a device the providers that it has listed before.
        may_remember = is_revoked and question.kind == "lookup" and peers.programs[question.asker].began < revocation.ended
        if across and question.began > revocation.ended and not may_remember:
            what = "of a revoked device finds a member" if is_revoked else "finds a revoked device"
            yield Violation(question.asker, f"a {question.kind} {what}", question.began, peers.name_of(across[0]))

    for sighting in peers.sightings:
        if sighting.at > revocation.ended and (sighting.program in revoked) != (sighting.node in nodes):
            yield Violation(sighting.program, "a revoked device and a member have met", sighting.at, peers.name_of(sighting.node))


def is_only_revocation(faults: list[Event]) -> bool:
    return [fault.name for fault in faults] == ["revoke"]


def side_effects(history: History) -> Iterator[Violation]:
    """The other checks take a revocation for a fault, because results may name the device as missing. It excuses nothing else."""
    for inbox, message in losses(history):
        if is_only_revocation(faults_of_message(history, message)):
            yield Violation(message.publisher, "a revocation loses a message between members", message.began, describe(history, inbox, message))

    for question in questions_of_members(history):
        # A single call may have gone to the device.
        lacking = set() if question.kind == "call" else live_providers(history, question) - set(question.found)
        if lacking and is_only_revocation(faults_of_question(history, question)):
            example = question.error or ", ".join(sorted(map(history.peers.name_of, lacking)))
            yield Violation(question.asker, f"a revocation hides a member from a {question.kind}", question.began, example)


def check(history: History) -> Iterator[Violation]:
    for revocation in history.peers.revocations:
        yield from leaks(history.peers, revocation)

    yield from side_effects(history)
