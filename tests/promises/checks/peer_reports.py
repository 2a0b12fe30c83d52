"""Without a fault, a peer's publishes succeed with complete reports, and its node discards nothing. A report never counts more readers than there were."""

import collections
from collections.abc import Iterator

from ..history import History, Violation
from ._faults import FLIGHT_SECS, faults_between, faults_of_message, messages_of_members


def check(history: History) -> Iterator[Violation]:
    peers = history.peers
    readers = collections.Counter(payload for inbox in peers.inboxes for payload in set(inbox.payloads))

    for message in messages_of_members(history):
        example = f"'{message.payload}' after {message.ended - message.began:.1f} s: {message.error or message.report}"
        if (message.error or not message.is_complete) and not faults_of_message(history, message):
            what = "a publish fails" if message.error else "a report is not complete"
            yield Violation(message.publisher, f"{what} without a fault", message.began, example)

        # A subscriber that is killed may have read a message without recording it.
        subscribers = [peers.programs[inbox.subscriber] for inbox in peers.inboxes if inbox.topic == message.topic]
        killed = sum(one.was_killed and message.began <= one.ended <= message.ended + FLIGHT_SECS for one in subscribers)
        if message.delivered > readers[message.payload] + killed:
            yield Violation(message.publisher, "a report counts a subscriber that has not read the message", message.began, example)

    for program in peers.programs.values():
        if (program.discarded or program.close_error) and not faults_between(history, program, program.ended, program.ended):
            example = program.close_error or f"{program.discarded} discarded"
            yield Violation(program.name, "closing gives up messages without a fault", program.ended, example)
