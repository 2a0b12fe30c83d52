"""Without a fault, each message of a peer reaches each subscriber. With a fault, the publisher or the subscriber is told of each loss."""

import collections
from collections.abc import Iterator

from ..history import History, Violation
from ..peers.records import Inbox, Message
from ._faults import NOTICE_SECS, due, faults_of_message, messages_of_members


def losses(history: History) -> Iterator[tuple[Inbox, Message]]:
    """A message is owed to the subscriptions that had settled before it was published, and lasted until it was due."""
    peers = history.peers
    messages = sorted(messages_of_members(history), key=lambda message: message.began)

    for inbox in peers.inboxes:
        subscriber = peers.programs[inbox.subscriber]
        received = set(inbox.payloads)
        for message in messages:
            is_missing = message.topic == inbox.topic and message.payload not in received
            if is_missing and subscriber.settled < message.began and due(history, message) <= subscriber.ended:
                yield inbox, message


def describe(history: History, inbox: Inbox, message: Message) -> str:
    publisher = history.peers.programs[message.publisher]
    told = message.error or message.report or "flushed"
    closed = f", closed at {publisher.ended:.1f} s with {publisher.discarded} discarded" if publisher.is_script else ""
    gaps = [round(at, 1) for at in inbox.gaps if at > message.began - NOTICE_SECS][:3]
    return f"'{message.payload}' ({told}{closed}) did not reach {inbox.subscriber}, whose nearest gap notices are {gaps}"


def is_publisher_excused(history: History, message: Message, recovered: float) -> bool:
    publisher = history.peers.programs[message.publisher]
    if message.is_acked or message.error:
        return bool(message.error) or not message.is_complete

    # A crash takes the messages in the node's queues, and the node's count of them.
    return publisher.ended <= max(recovered, due(history, message)) and (publisher.was_killed or bool(publisher.close_error))


def check(history: History) -> Iterator[Violation]:
    # A count stands for only as many messages as it says.
    counts_used: collections.Counter[tuple[str, str, int]] = collections.Counter()
    discarded: dict[str, set[str]] = collections.defaultdict(set)

    for inbox, message in losses(history):
        level = "an acknowledged" if message.is_acked else "a plain"
        faults = faults_of_message(history, message)
        if not faults:
            yield Violation(message.publisher, f"{level} message is lost without a fault", message.began, describe(history, inbox, message))
            continue

        # A notice cannot stand for a message that was published after it, nor for one of an earlier fault.
        recovered = faults[-1].recovered
        latest = max(recovered, due(history, message)) + NOTICE_SECS
        if is_publisher_excused(history, message, recovered) or any(message.began <= at <= latest for at in inbox.gaps):
            continue

        counts = {(inbox.subscriber, inbox.topic, index): count for index, (at, count) in enumerate(inbox.counts) if message.began <= at <= latest}
        if key := next((key for key, count in counts.items() if counts_used[key] < count), None):
            counts_used[key] += 1
            continue

        publisher = history.peers.programs[message.publisher]
        given_up = discarded[publisher.name]
        if publisher.ended <= latest and len(given_up | {message.payload}) <= publisher.discarded:
            given_up.add(message.payload)
            continue

        yield Violation(message.publisher, f"{level} message is lost, and nobody was told", message.began, describe(history, inbox, message))
