"""The choices that users make differently. The promises hold for all of them."""

from typing import NamedTuple

# For each field of `Setup`, the words for false and true.
WORDS = [("made-by-command", "made-by-nats"), ("open", "logins"), ("no-gateway", "gateway"), ("ids", "no-ids")]


class Setup(NamedTuple):
    # Of the clients' stream.
    made_by_nats: bool
    logins: bool
    # One more node, with clients and without a replica.
    gateway: bool
    no_ids: bool

    @staticmethod
    def pick(seed: int, wanted: list[str]) -> "Setup":
        """Each choice is a bit of the seed, so that 16 seeds in a row have all set-ups."""
        return Setup(*(yes in wanted or (no not in wanted and bool(seed >> bit & 1)) for bit, (no, yes) in enumerate(WORDS)))

    def __str__(self) -> str:
        return ",".join(words[choice] for words, choice in zip(WORDS, self, strict=True))
