"""A stand-in for a language model. Replace this module with one that loads your own."""

import itertools
import time
import zlib
from collections.abc import Iterator

VERSION = "stand-in-1"

_DIMENSIONS = 8
_STEP_SECONDS = 0.02


def embed(texts: list[str]) -> list[list[float]]:
    """Counts words by their hashes. As on a GPU, a batch takes as long as one text."""
    time.sleep(_STEP_SECONDS)

    hashes = [[zlib.crc32(word.encode()) % _DIMENSIONS for word in text.split()] for text in texts]
    return [[float(words.count(dimension)) for dimension in range(_DIMENSIONS)] for words in hashes]


def generate(messages: list[str], max_tokens: int) -> Iterator[str]:
    """Repeats the words of the conversation."""
    for word in itertools.islice(itertools.cycle(" ".join(messages).split()), max_tokens):
        time.sleep(_STEP_SECONDS)
        yield f"{word} "
