"""The trace context follows what a handler sends, with and without OpenTelemetry."""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest
from conftest import PATIENCE, output, program

import sinew

PARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
OTHER = f"00-{'1' * 32}-{'2' * 16}-00"
TRACE = {"traceparent": PARENT, "tracestate": "vendor=1"}


def headers_of(request: sinew.Request) -> dict[str, str]:
    return dict(request.headers)


def test_all_that_a_handler_sends_has_its_trace(sinew_client: sinew.blocking.Client) -> None:
    client = sinew_client
    client.serve("inner", headers_of)
    client.stream("stored").create()
    messages = client.subscribe("news")

    @client.serve("outer")
    def outer() -> list[Any]:
        client.publish("news", b"bytes")
        client.publish("news", {"a": 1})
        client.publish_reported("news")
        client.publish_durable("stored.a")
        client.queue("jobs").push("alone")
        with client.transaction() as transaction:
            transaction.publish("stored.b")
            transaction.push("jobs", "together")
        return [
            client.call("inner", result=dict),
            client.request("inner", result=dict),
            *client.call_stream("inner", result=dict),
            *(answer.result for answer in client.gather("inner", result=dict)),
        ]

    assert client.call("outer", headers={**TRACE, "secret": "x"}, result=list) == [TRACE] * 4
    assert [messages.next(PATIENCE).headers for _ in range(3)] == [TRACE] * 3
    assert [message.headers for message in client.stream("stored").read(follow=False)] == [TRACE] * 2

    seen: list[Any] = []
    client.queue("jobs").run(lambda _: seen.append(client.call("inner", result=dict)), max_jobs=1)
    with client.queue("jobs").work() as jobs, jobs.next(PATIENCE):
        seen.append(client.call("inner", result=dict))
    assert seen == [TRACE] * 2
    assert client.call("inner", result=dict) == {}
    assert client.call("outer", result=list) == [{}] * 4


async def test_concurrent_handlers_keep_their_own_traces(client: sinew.Client) -> None:
    await client.serve("inner", headers_of)
    parents = [f"00-{number:032x}-{number:016x}-01" if number % 3 else None for number in range(30)]
    all_began = asyncio.Barrier(len(parents))

    async def outer() -> AsyncIterator[Any]:
        await all_began.wait()
        yield await asyncio.create_task(client.call("inner", result=dict))

    async def ask(parent: str | None) -> Any:
        headers = {"traceparent": parent} if parent else {}
        [answer] = [answer async for answer in client.call_stream("outer", headers=headers, result=dict)]
        return answer.get("traceparent")

    await client.serve("outer", outer)
    assert await asyncio.gather(*map(ask, parents)) == parents


async def test_a_procedure_does_not_inherit_the_trace_of_the_handler_that_serves_it(client: sinew.Client) -> None:
    async def late() -> Any:
        return await client.call("inner", result=dict)

    async def start() -> None:
        await client.serve("late", late)

    await client.serve("inner", headers_of)
    await client.serve("start", start)
    await client.call("start", headers=TRACE)
    assert await client.call("late", result=dict) == {}


@pytest.mark.parametrize(
    ("sent", "options", "passed_on"),
    [
        (TRACE, {"headers": {"traceparent": OTHER}}, {"traceparent": OTHER}),
        ({**TRACE, "tracestate": "a=" + "b" * 511}, {}, {"traceparent": PARENT}),
        ({"traceparent": f"cc{PARENT[2:]}-more"}, {}, {"traceparent": PARENT}),
        *[({"traceparent": wrong}, {}, {}) for wrong in (f"{PARENT}-", f"{PARENT}\n", PARENT.upper(), "")],
        ({"traceparent": f"00-{'0' * 32}{PARENT[35:]}"}, {}, {}),
    ],
)
def test_which_trace_is_passed_on(sinew_client: sinew.blocking.Client, sent: Any, options: Any, passed_on: Any) -> None:
    sinew_client.serve("inner", headers_of)
    sinew_client.serve("outer", lambda: sinew_client.call("inner", result=dict, **options))
    assert sinew_client.call("outer", headers=sent, result=dict) == passed_on


def test_the_trace_of_a_parent_takes_precedence(sinew_client: sinew.blocking.Client) -> None:
    # Its deadline starts here, so it cannot be a parameter of the test.
    parent = sinew.Request(headers={"traceparent": OTHER})
    sinew_client.serve("inner", headers_of)
    sinew_client.serve("outer", lambda: sinew_client.call("inner", result=dict, parent=parent))
    assert sinew_client.call("outer", headers=TRACE, result=dict) == {"traceparent": OTHER}


def test_the_spans_of_opentelemetry_join_the_trace(hub: sinew.blocking.Client, start: Any) -> None:
    script = """
        import logging
        from opentelemetry import trace
        from opentelemetry.sdk.trace import TracerProvider, export
        from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

        logging.disable()
        provider, spans = TracerProvider(), InMemorySpanExporter()
        provider.add_span_processor(export.SimpleSpanProcessor(spans))
        trace.set_tracer_provider(provider)
        span = trace.get_tracer("shop").start_as_current_span

        async def main():
            async with sinew.connect() as client:
                async def order(request: sinew.Request):
                    with span("push"):
                        await client.queue("jobs").push("job")

                with span("startup"):
                    await client.serve("order", order)
                    await client.serve("crash", lambda: 1 / 0)
                with span("request"):
                    await client.call("order")
                await client.queue("jobs").run(lambda job: 1 / 0, max_jobs=1)
                with span("doomed"):
                    await asyncio.gather(client.call("crash"), return_exceptions=True)
                await client.call("order")

        asyncio.run(main())
        names = {one.context.span_id: one.name for one in spans.get_finished_spans()}
        for one in spans.get_finished_spans():
            print(one.name, one.kind.name, one.status.status_code.name, one.parent and names[one.parent.span_id])
    """
    assert output(start(*program(script))).splitlines() == [
        "startup INTERNAL UNSET None",
        "push INTERNAL UNSET handle order",
        "handle order SERVER UNSET request",
        "request INTERNAL UNSET None",
        "process jobs CONSUMER ERROR push",
        "handle crash SERVER ERROR doomed",
        "doomed INTERNAL UNSET None",
        "push INTERNAL UNSET None",
    ]


@pytest.mark.parametrize("how", ["call", "call_stream", "gather"])
def test_a_passed_on_error_is_logged_with_the_nested_procedure(
    sinew_client: sinew.blocking.Client, caplog: pytest.LogCaptureFixture, how: str
) -> None:
    def inner() -> None:
        raise sinew.AppError(409, "sold out")

    def outer() -> Iterator[Any]:
        for answer in getattr(sinew_client, how)("inner"):
            yield answer.result

    sinew_client.serve("inner", inner)
    sinew_client.serve("outer", outer)
    with caplog.at_level(logging.WARNING), pytest.raises(sinew.AppError, match="409: sold out"):
        list(sinew_client.call_stream("outer"))
    assert caplog.messages == ["the handler of outer has passed on an error of inner: 409: sold out"]
