"""The first copies of a publisher's messages are stored in the order in which it sent them."""

from collections.abc import Iterator

from ..history import History, Violation

# The promise is about one topic. A node keeps the order across topics too, except that each topic waits for room by itself.
WITHOUT_ROOM = ("full-stream", "full-disk", "filled-by-messages")


def check(history: History) -> Iterator[Violation]:
    # A message that its client has given up may still be on its way, on another connection than the next one.
    unseen = {write.key: write for write in history.writes if write.outcome != "unknown" or write.always_in_order}

    highest: dict[str, int] = {}
    highest_on_topic: dict[tuple[str, int], int] = {}
    for _, publisher, number in history.stream:
        if write := unseen.pop((publisher, number), None):
            topic = publisher, write.topic
            event = history.event_at(write.sent)
            lacks_room = event is not None and event.name in WITHOUT_ROOM

            if number < (highest_on_topic.get(topic, 0) if lacks_room else highest.get(publisher, 0)) and not write.is_sent_late:
                yield write.violation("stored after a later message")
            highest[publisher] = max(number, highest.get(publisher, 0))
            highest_on_topic[topic] = max(number, highest_on_topic.get(topic, 0))
