"""A persistent MQTT session gets each message that was stored since it subscribed, in order per topic. Only a fault repeats one."""

import math
from collections.abc import Iterator

from ..history import History, Session, Violation, Write

# After this long without the store, a session lets live messages go on.
STORE_PATIENCE = 10

# Seconds until other nodes know a new subscription.
SUBSCRIPTION_DELAY = 0.1


def raced_the_subscription(history: History, session: Session, write: Write) -> bool:
    """It then misses the session live, and comes only if a later fault makes the session read the stream."""
    deliveries = [delivery for delivery in session.deliveries if delivery.publisher == write.publisher]
    filled = next(delivery.at for delivery in deliveries if delivery.number == write.number)
    follows_a_fault = any(event.began <= filled for event in history.events if event.name != "rest")

    return write.sent < session.subscribed[0] + SUBSCRIPTION_DELAY and write.number < deliveries[0].number and follows_a_fault


def may_be_overtaken(history: History, session: Session, write: Write) -> bool:
    """Only if its publisher has left a node whose failure was not yet known, its node did not know the subscription yet, or the store did not answer."""
    if raced_the_subscription(history, session, write) or (write.node is None and history.event_at(write.answered) is not None):
        return True

    at = min(other.at for other in session.deliveries if other.publisher == write.publisher and other.number > write.number)
    stored = (other for other in history.writes if other.publisher == write.publisher and other.outcome == "acknowledged")
    return not any(at - STORE_PATIENCE < other.answered <= at for other in stored)


def is_made_good(history: History, session: Session, write: Write, index: int, newest: int) -> bool:
    """After a message that was overtaken, the newest must come again."""
    comes_again = any(delivery.key == (write.publisher, newest) for delivery in session.deliveries[index:])
    return comes_again and not history.is_ordinary and may_be_overtaken(history, session, write)


def wrong_deliveries(history: History, name: str, session: Session) -> Iterator[Violation]:
    acknowledged = {write.key: write for write in history.writes if write.outcome == "acknowledged"}
    first_event = min((event.began for event in history.events if event.name != "rest"), default=math.inf)
    seen = set()
    highest: dict[str, int] = {}

    for index, delivery in enumerate(session.deliveries):
        if not (write := acknowledged.get(delivery.key)):
            continue

        # A node that cannot reach the session starts another. What the first one holds can only come when the two merge.
        since = max((at for at in session.subscribed if at <= delivery.at), default=math.inf)

        newest = highest.get(write.publisher, 0)
        if write.key in seen:
            if delivery.at < first_event and write.sends == 1 and not delivery.is_dup:
                yield Violation(name, "delivered twice without a fault", delivery.at, write.payload)
        elif write.answered < session.asked:
            # At first, it may still have been on its way to the live subscribers.
            if delivery.at > first_event:
                yield Violation(name, "delivered, but stored before the subscription", delivery.at, write.payload)
        elif write.sent > since and write.number < newest and not is_made_good(history, session, write, index, newest):
            yield Violation(name, "delivered after a later message of its topic", delivery.at, write.payload)

        seen.add(write.key)
        highest[write.publisher] = max(write.number, newest)


def check(history: History) -> Iterator[Violation]:
    for name, session in history.sessions.items():
        for write in history.undelivered(session):
            yield Violation(name, "stored, but never delivered", write.sent, write.payload)

        yield from wrong_deliveries(history, name, session)
