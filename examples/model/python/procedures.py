"""What the workers serve and the gateway calls."""

from dataclasses import dataclass

import sinew


@dataclass
class Document:
    text: str


@dataclass
class Chat:
    messages: list[str]
    """The whole conversation, so that any worker can continue it."""
    max_tokens: int = 16


EMBED = sinew.Procedure("model.embed", Document, list[float])
GENERATE = sinew.StreamProcedure("model.generate", Chat, str)
