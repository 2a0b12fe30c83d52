"""A drain gives JetStream's publishers no "no responders", and an MQTT connection stays up while its PUBACKs are held."""

from collections.abc import Iterator

from ..history import History, Violation

# The start of a client's name, a part of its error, and the events that must not cause this error.
FORBIDDEN = [
    ("jetstream.", "NoStreamResponseError", {"drain", "rolling-restart"}),
    ("mqtt", "the MQTT connection has ended", {"full-stream", "full-disk"}),
]


def check(history: History) -> Iterator[Violation]:
    for error in history.errors:
        event = history.event_at(error.at)
        for client, text, events in FORBIDDEN:
            if event and event.name in events and error.client.startswith(client) and text in error.text:
                yield Violation(error.client, text, error.at, error.text)
