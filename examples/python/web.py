"""A FastAPI service that passes its work to any number of workers.

    sinew up
    python web.py                  # a worker; start several, and stop any of them
    uvicorn web:app
    curl localhost:8000/words -H 'content-type: application/json' -d '{"text": "to be or not to be"}'
"""

import collections
import contextlib
from collections.abc import AsyncIterator

from fastapi import FastAPI, HTTPException, Request
from pydantic import BaseModel

import sinew


class Document(BaseModel):
    text: str


class Words(BaseModel):
    total: int
    most_common: str


def count_words(document: Document) -> Words:
    words = collections.Counter(document.text.lower().split())
    if not words:
        raise sinew.AppError(422, "the text has no words")
    return Words(total=words.total(), most_common=words.most_common(1)[0][0])


@contextlib.asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, sinew.Client]]:
    # Here and not at import, so that each of the server's processes has its own connection.
    async with sinew.connect() as client:
        yield {"sinew": client}


app = FastAPI(lifespan=lifespan)


@app.post("/words")
async def words(document: Document, request: Request) -> Words:
    client: sinew.Client = request.state.sinew
    try:
        return await client.call("text.words", document, result=Words, timeout=5)
    except sinew.AppError as error:
        raise HTTPException(422 if error.code == 422 else 502, error.body.decode()) from error
    except (sinew.NoProvider, sinew.Overloaded) as error:
        raise HTTPException(503, "no worker is free") from error
    except sinew.TimedOut as error:
        raise HTTPException(504, "the worker took too long") from error


if __name__ == "__main__":
    with contextlib.suppress(KeyboardInterrupt), sinew.blocking.connect() as worker:
        # Idempotent: if this worker dies during a call, another one gets it.
        worker.serve("text.words", count_words, idempotent=True, about="Counts the words of a text")
        print("serving text.words", flush=True)
        worker.wait_closed()
