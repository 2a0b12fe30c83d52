import asyncio
import contextvars
import pickle
import threading
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from conftest import PATIENCE, until, wait_until

import sinew
from sinew.blocking import Client


@dataclass
class Point:
    x: float
    y: float = 0


async def test_a_decorated_handler_can_be_called_at_once_and_is_still_a_function(client):
    @client.serve("mirror", idempotent=True)
    async def mirror(point: Point) -> Point:
        return Point(point.y, point.x)

    assert await client.call("mirror", Point(1, 2), result=Point) == await mirror(Point(1, 2)) == Point(2, 1)
    with pytest.raises(sinew.AppError, match="400: invalid argument: x: expected float, not 'far'"):
        await client.call("mirror", {"x": "far"})
    with pytest.raises(ValueError, match="invalid result") as raised:
        await client.call("mirror", {"x": 1}, result=int)
    assert raised.value.executed == "yes"


def test_a_handler_sees_the_request_and_sets_headers(sinew_client):
    @sinew_client.serve("who")
    def who(name: str, request: sinew.Request):
        assert 0 < request.time_left <= 60 and not request.cancelled
        return sinew.Reply(request.caller.encode(), {"seen": name + request.headers["k"]})

    reply = sinew_client.request("who", "a", headers={"k": "b"}, timeout=60, result=sinew.Reply)
    assert (reply.text, reply.headers) == (sinew_client.id, {"seen": "ab"})


def fail(how: str):
    raise {"own": sinew.AppError(422, {"why": "no"}), "bug": KeyError("k"), "cancel": asyncio.CancelledError()}[how]


async def fail_at_once(how: str):
    fail(how)


async def fail_later(how: str):
    await asyncio.sleep(0)
    fail(how)


@pytest.mark.parametrize("handler", [fail, fail_at_once, fail_later])
async def test_a_handler_that_raises_fails_only_its_call(client, handler, caplog):
    await client.serve("f", handler, concurrency=1)
    for how, code, text in [("cancel", 1, "CancelledError"), ("bug", 1, "KeyError: 'k'"), ("own", 422, '{"why":"no"}')]:
        with pytest.raises(sinew.AppError) as raised:
            await client.call("f", how)
        error = pickle.loads(pickle.dumps(raised.value))
        assert (error.code, error.body.decode(), error.executed) == (code, text, "yes")
    assert error.json() == {"why": "no"}
    assert "Traceback" in caplog.text and "KeyError" in caplog.text


async def test_a_failed_call_says_whether_it_ran(client):
    with pytest.raises(sinew.NoProvider, match="^slow: ") as raised:
        await client.call("slow")
    assert raised.value.executed == "no"

    @client.serve("slow")
    async def slow():
        await asyncio.Event().wait()

    with pytest.raises(TimeoutError) as raised:
        await client.call("slow", timeout=0.5)
    assert raised.value.executed == "maybe"


async def test_cancelling_the_caller_cancels_the_handlers(client):
    begun, cancelled = asyncio.Queue(), asyncio.Queue()

    @client.serve("wait")
    async def wait():
        try:
            begun.put_nowait(None)
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.put_nowait(None)
            raise

    calls = [asyncio.create_task(client.call("wait", timeout=300)) for _ in range(20)]
    for _ in calls:
        await begun.get()
    for call in calls:
        call.cancel()
        await cancelled.get()


async def test_waiting_handlers_run_together_each_with_its_own_context_and_task(client):
    all_in, own = asyncio.Barrier(30), contextvars.ContextVar("own", default=None)

    @client.serve("meet")
    async def meet(number: int) -> int:
        assert own.get() is None
        own.set(number)
        if number % 2:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.01):
                    await asyncio.Event().wait()
            await all_in.wait()
        return own.get()

    assert await asyncio.gather(*(client.call("meet", n, result=int) for n in range(60))) == list(range(60))


async def test_plain_handlers_run_in_threads_and_leave_the_loop_free(client):
    all_in = threading.Barrier(8)
    await client.serve("meet", lambda: all_in.wait(60))
    assert sorted(await asyncio.gather(*(client.call("meet", result=int, timeout=60) for _ in range(8)))) == [*range(8)]


async def test_closing_answers_the_open_calls(client):
    begun, go = asyncio.Event(), asyncio.Event()
    provider = await sinew.connect(close_timeout=60)

    async def slow():
        begun.set()
        await go.wait()
        return "done"

    serving = await provider.serve("slow", slow)
    ended, call = asyncio.create_task(serving.wait_closed()), asyncio.create_task(client.call("slow", timeout=60))
    await begun.wait()
    closing = asyncio.create_task(provider.close())
    await ended
    go.set()
    assert await call == b"done"
    await closing
    assert not serving.announced


async def count(up_to: int) -> AsyncIterator[int]:
    for number in range(up_to):
        yield number


async def total(numbers: AsyncIterator[int]) -> int:
    return sum([number async for number in numbers])


def double(numbers: Iterator[int]) -> Iterator[int]:
    return (yield from (2 * number for number in numbers))


async def test_streams_in_each_direction(client):
    for handler in (count, total, double):
        await client.serve(handler.__name__, handler)
    assert [n async for n in client.call_stream("count", 3, result=int)] == [0, 1, 2]
    assert await client.upload("total", count(100), result=int) == 4950
    assert await client.call("total", 7, result=int) == 7
    assert [n async for n in client.exchange("double", range(3), result=int)] == [0, 2, 4]
    with pytest.raises(sinew.AppError, match="call_stream or callStream"):
        await client.call("count", 3)


def test_a_broken_upload_never_looks_complete(sinew_client):
    begun, ended, sums = threading.Event(), threading.Event(), []

    @sinew_client.serve("total")
    def total(numbers: Iterator[int]):
        try:
            begun.set()
            sums.append(sum(numbers))
        finally:
            ended.set()

    def broken():
        yield 1
        begun.wait()
        raise OSError("disk")

    with pytest.raises(OSError, match="disk"):
        sinew_client.upload("total", broken())
    assert ended.wait(60) and not sums


def test_leaving_a_stream_ends_its_generator_and_big_exchanges_do_not_stall(sinew_client):
    ended = threading.Event()

    @sinew_client.serve("endless")
    def endless():
        try:
            while True:
                yield bytes(1000)
        finally:
            ended.set()

    @sinew_client.serve("echo")
    def echo(items: Iterator[bytes]):
        yield from items

    for _ in sinew_client.call_stream("endless", timeout=300):
        break
    assert ended.wait(60)
    assert sum(map(len, sinew_client.exchange("echo", [bytes(100_000)] * 100, timeout=60))) == 10_000_000


def test_gather_has_each_result_or_error(sinew_client):
    with sinew.blocking.connect() as other:
        sinew_client.serve("ask", lambda how: "fine")
        other.serve("ask", fail)
        answers = {answer.provider: answer for answer in sinew_client.gather("ask", "own", result=str)}
        assert answers[sinew_client.id].result == "fine" and answers[other.id].error.code == 422


def test_cached_results(sinew_client):
    numbers = iter(range(9))
    sinew_client.serve("next", lambda: next(numbers), cache=sinew.Cache(ttl=300))
    assert [sinew_client.call("next", fresh=fresh) for fresh in (False, False, True)] == [b"0", b"0", b"1"]


def test_services_are_listed_watched_and_found(sinew_client):
    watch = sinew_client.watch_services("printers.")
    with sinew_client.announce("printers.hall", about="Prints parcel labels", metadata={"url": "ipp://x"}):
        assert sinew_client.lookup("printers.hall")[0].metadata["url"] == "ipp://x"
        assert sinew_client.services() == [sinew.Service("printers.hall", 1, 1)]
        assert sinew_client.find("print a label")[0].name == "printers.hall"
        assert sinew.ServiceChange("printers.hall", 1) in watch
    assert sinew.ServiceChange("printers.hall", 0) in watch
    with pytest.raises(sinew.NotFound):
        sinew_client.lookup("printers.hall")


async def test_unusable_handlers_are_refused_at_once(client):
    with pytest.raises(TypeError, match="one argument"):
        client.serve("add")(lambda a, b: a + b)
    with pytest.raises(sinew.InvalidArgument):
        client.serve("a b")(count)
    with sinew.blocking.connect() as blocking, pytest.raises(TypeError, match="async def"):
        blocking.serve("count", count)


async def test_a_function_that_is_defined_again_replaces_itself(client: sinew.Client) -> None:
    for answer in (b"old", b"new"):
        exec(f"@client.serve('price')\nasync def price(): return {answer!r}", {"client": client})
        assert {await client.call("price") for _ in range(30)} == {answer}


async def test_a_burst_of_calls_to_an_own_procedure_leaves_slots_for_nested_calls():
    async def reserve(count: int) -> int:
        return count

    async def place(count: int, request: sinew.Request) -> int:
        return await client.call("stock.reserve", count, parent=request, result=int)

    async with sinew.embedded() as client, client.serve("stock.reserve", reserve), client.serve("orders.place", place):
        calls = [client.call("orders.place", count, result=int, timeout=PATIENCE) for count in range(400)]
        assert await asyncio.gather(*calls) == list(range(400))


async def test_calls_that_wait_in_the_client_are_warned_of_once(caplog):
    async def slow(text: str) -> str:
        await asyncio.sleep(0.05)
        return text

    async with sinew.embedded(max_calls=2) as client, client.serve("slow", slow):
        await asyncio.gather(*[client.call("slow", "x") for _ in range(10)])
        await until(lambda: "it has 2 open calls: raise max_calls" in caplog.text)
    assert caplog.text.count("calls wait in this client") == 1


async def test_an_option_that_the_node_overrides_is_warned_of(caplog):
    settings = {"limits": {"call_window": "64KiB"}}
    async with sinew.embedded(settings=settings, max_calls=1_000, max_in_flight=1_000_000) as client:
        await client.serve("echo", lambda text: text)
        await client.call("echo", "x")
        await client.call("echo", "x", window=1 << 20)

        for setting in ("limits.max_calls_per_client", "limits.max_open_acks", "limits.call_window"):
            await until(lambda setting=setting: setting in caplog.text)
    assert "max_calls is 1000, but the node allows only 256" in caplog.text


def test_a_burst_of_calls_gets_a_thread_for_each_and_closing_ends_all_threads(sinew_client: Client) -> None:
    """There are more procedures than can wait in an epoll of their own."""
    all_running = threading.Barrier(8, timeout=PATIENCE)

    def meet() -> int:
        return all_running.wait()

    servings = [sinew_client.serve(f"burst.{number}", meet, concurrency=8) for number in range(20)]
    with ThreadPoolExecutor(8) as pool:
        for serving in servings * 3:
            calls = [pool.submit(sinew_client.call, serving.name, result=int, timeout=PATIENCE) for _ in range(8)]
            assert sorted(call.result() for call in calls) == list(range(8))

    for serving in servings:
        serving.close()
    wait_until(lambda: not any(thread.name.startswith("sinew burst.") for thread in threading.enumerate()))


async def test_wait_closed_raises_if_a_decorated_procedure_is_refused(client):
    async def program():
        # On a busy machine the refusal can arrive so early that the decorator itself raises it.
        for number in range(65):
            client.serve(f"many.p{number}")(lambda: None)
        await asyncio.wait_for(client.wait_closed(), 60)

    with pytest.raises(sinew.Error, match="max_"):
        await program()
