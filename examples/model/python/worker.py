"""Serves the model. Start one worker for each GPU, on any hosts: python worker.py"""

import contextlib
import os
from collections.abc import Iterator

import model
from procedures import EMBED, GENERATE, Chat, Document

import sinew


def embed(documents: list[Document]) -> list[list[float] | Exception]:
    print(f"embedding a batch of {len(documents)}", flush=True)
    vectors = model.embed([document.text for document in documents])

    # An exception in the list fails only its own call.
    return [vector if any(vector) else sinew.AppError(422, "the text has no words") for vector in vectors]


def generate(chat: Chat) -> Iterator[str]:
    if chat.max_tokens < 1:
        raise sinew.AppError(422, "max_tokens must be at least 1")

    print(f"process {os.getpid()} is writing an answer", flush=True)
    yield from model.generate(chat.messages, chat.max_tokens)


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt), sinew.blocking.connect() as client:
        EMBED.serve_batches(
            client,
            embed,
            batch=32,
            idempotent=True,  # if this worker dies, another one gets its calls
            version=model.VERSION,
            about="Computes the embedding vector of a text",
        )
        GENERATE.serve(
            client,
            generate,
            concurrency=4,
            version=model.VERSION,
            about="Writes the next answer in a chat, token by token",
        )
        print(f"serving {model.VERSION}", flush=True)
        client.wait_closed()
