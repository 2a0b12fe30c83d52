"""Offers the model over HTTP: uvicorn gateway:app"""

import contextlib
import logging
from collections.abc import AsyncIterator
from typing import Annotated

from fastapi import FastAPI, HTTPException, Query, Request
from fastapi.sse import EventSourceResponse, ServerSentEvent
from procedures import EMBED, GENERATE, Chat, Document

import sinew


@contextlib.asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, sinew.Client]]:
    async with sinew.connect() as client:
        yield {"sinew": client}


app = FastAPI(lifespan=lifespan)


@app.post("/embed")
async def embed(document: Document, request: Request) -> list[float]:
    client: sinew.Client = request.state.sinew
    try:
        return await EMBED.call(client, document, timeout=60)
    except sinew.Error as error:
        raise HTTPException(*explain(error)) from error


@app.post("/chats/{conversation}", response_class=EventSourceResponse)
async def generate(
    conversation: str, chat: Chat, request: Request, idle_timeout: Annotated[float, Query(ge=0.1, le=60)] = 60
) -> AsyncIterator[ServerSentEvent]:
    client: sinew.Client = request.state.sinew
    tokens = GENERATE.raw.call(client, chat, key=conversation, timeout=300, idle_timeout=idle_timeout)

    try:
        # If the HTTP client hangs up, closing the stream stops the model.
        async with contextlib.aclosing(tokens):
            async for token in tokens:
                yield ServerSentEvent(event="token", data={"text": token.text, "worker": token.answered_by})
    except sinew.Error as error:
        status, detail = explain(error)
        yield ServerSentEvent(event="error", data={"status": status, "detail": detail, "executed": error.executed})
    else:
        yield ServerSentEvent(event="done", data={})


def explain(error: sinew.Error) -> tuple[int, str]:
    """The HTTP status and the text for a failed call."""
    match error:
        case sinew.AppError(code=422):
            return 422, error.body.decode()
        case sinew.NoProvider() | sinew.Overloaded():
            return 503, "no worker is free"
        case sinew.ProviderLost():
            return 502, "the worker was lost"
        case sinew.TimedOut():
            return 504, "the worker took too long"
        case _:
            logging.error("a call has failed: %s", error)
            return 502, "the call has failed"
