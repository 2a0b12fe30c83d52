"""Deploys, streams without a deadline, and calls to one instance."""

import asyncio
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import PATIENCE, output, program, wait_until

import sinew
import sinew.blocking

PROVIDER = """
    import signal

    def pay(order: bytes):
        while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            time.sleep(0.01)
        print("began")
        return input()

    async def in_loop():
        async with sinew.connect() as idle, sinew.connect() as client:
            await client.serve("pay", pay)
            await idle.wait_closed()

    client = sinew.blocking.connect()
    {}
    print("went on")
"""


def terminate_during_a_call(hub, process, threads):
    call = threads.submit(hub.call, "pay", patient=True, timeout=PATIENCE)
    assert process.stdout.readline() == "began\n"
    process.terminate()
    wait_until(lambda: not hub.services())
    return call


@pytest.mark.parametrize(
    "wait",
    [
        "asyncio.run(in_loop())",
        "client.serve('pay', pay); client.wait_closed()",
        "client.serve('pay', pay).wait_closed()",
    ],
)
def test_sigterm_finishes_the_open_calls_and_exits(hub, start, wait):
    process = start(*program(PROVIDER.format(wait)))
    with ThreadPoolExecutor() as threads:
        call = terminate_during_a_call(hub, process, threads)
        print("paid", file=process.stdin, flush=True)
        assert call.result() == b"paid"
    assert output(process) == ""


def test_a_second_sigterm_does_not_wait(hub, start):
    process = start(*program(PROVIDER.format("asyncio.run(in_loop())")))
    with ThreadPoolExecutor() as threads:
        call = terminate_during_a_call(hub, process, threads)
        process.terminate()
        assert process.wait(PATIENCE) == -signal.SIGTERM
        assert call.exception().executed == "maybe"


AGENT = """
    import signal

    client = sinew.blocking.connect(close_timeout=60)
    me = client.announce("agents.one", metadata=dict(state="busy"))

    def pay(order: bytes):
        while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            time.sleep(0.01)
        print("began")
        input()
        me.update(dict(state="idle"))
        client.publish_reported("receipts", "paid")
        return client.call("bank")

    {}
"""


@pytest.mark.parametrize(
    "wait",
    [
        "client.serve('pay', pay); client.wait_closed()",
        "client.serve('pay', pay); me.wait_closed()",
        "client.serve('pay', pay); signal.signal(signal.SIGTERM, lambda *_: client.close()); client.wait_closed()",
    ],
)
def test_a_handler_can_update_an_announcement_during_a_deploy(hub, start, wait):
    def offered():
        return {service.name for service in hub.services()}

    hub.serve("bank", lambda: "paid")
    process = start(*program(AGENT.format(wait)))
    with ThreadPoolExecutor() as threads:
        call = threads.submit(hub.call, "pay", patient=True, timeout=PATIENCE)
        assert process.stdout.readline() == "began\n"
        process.terminate()
        wait_until(lambda: "pay" not in offered())
        print(file=process.stdin, flush=True)
        assert call.result() == b"paid"

    assert output(process) == ""
    wait_until(lambda: offered() == {"bank"})


async def test_a_job_can_update_an_announcement_and_use_the_store_while_its_client_closes(client):
    began, go = asyncio.Event(), asyncio.Event()
    worker = await sinew.connect(close_timeout=60)
    me = await worker.announce("agents.one", metadata={"state": "busy"})
    serving = await worker.serve("idle", lambda: None)

    async def work(job):
        began.set()
        await go.wait()
        await me.update({"state": "idle"})
        await worker.bucket("results").put("last", "done")

    await client.queue("work").push("job")
    running = asyncio.create_task(worker.queue("work").run(work))
    await began.wait()

    closing = asyncio.create_task(worker.close())
    await serving.wait_closed()
    go.set()
    await asyncio.gather(closing, running)
    assert (await client.bucket("results").get("last")).text == "done"
    assert not me.announced


@pytest.mark.parametrize("in_threads", [False, True])
async def test_a_handler_can_call_publish_and_use_the_store_while_its_client_closes(client, in_threads):
    began, go = threading.Event(), threading.Event()
    receipts = await client.subscribe("receipts")
    await client.serve("bank", lambda: "paid")

    if in_threads:
        worker = await asyncio.to_thread(sinew.blocking.connect, close_timeout=60)

        def order():
            began.set()
            go.wait(PATIENCE)
            me.update({"state": "idle"})
            worker.publish("receipts", worker.call("bank"))
            worker.bucket("orders").put("last", "done")
            return worker.call("price")

        def price():
            return worker.call("tax")

        run = asyncio.to_thread
    else:
        worker = await sinew.connect(close_timeout=60)

        async def order():
            began.set()
            await asyncio.to_thread(go.wait, PATIENCE)
            await me.update({"state": "idle"})
            await worker.publish("receipts", await worker.call("bank"))
            await worker.bucket("orders").put("last", "done")
            return await asyncio.create_task(worker.call("price"))

        async def price():
            return await worker.call("tax")

        def run(function, *arguments):
            return function(*arguments)

    async def offered():
        return {service.name for service in await client.services()}

    me = await run(worker.announce, "agents.one")
    for name, handler in [("order", order), ("price", price), ("tax", lambda: "7")]:
        await run(worker.serve, name, handler)

    call = asyncio.create_task(client.call("order", timeout=PATIENCE))
    await asyncio.to_thread(began.wait, PATIENCE)
    closing = asyncio.create_task(run(worker.close))
    async with asyncio.timeout(PATIENCE):
        while await offered() != {"bank", "agents.one"}:
            await asyncio.sleep(0.01)

    go.set()
    assert await call == b"7"
    await closing
    assert (await anext(receipts)).text == "paid"
    assert (await client.bucket("orders").get("last")).text == "done"
    assert await offered() == {"bank"}


def echo(items: Iterator[bytes]) -> Iterator[bytes]:
    yield from items


async def test_a_stream_is_endless_only_if_both_sides_ask(client):
    await client.serve("endless", echo, endless=True)
    await client.serve("usual", echo)
    deadline_has_passed = asyncio.Event()

    async def items():
        yield b"early"
        await deadline_has_passed.wait()
        yield b"late"

    lasting = client.exchange("endless", items(), endless=True, timeout=2)
    assert await anext(lasting) == b"early"
    with pytest.raises(sinew.TimedOut):
        await client.upload("endless", items(), timeout=2.7)

    deadline_has_passed.set()
    assert [item async for item in lasting] == [b"late"]
    with pytest.raises(sinew.Error, match="no endless stream"):
        await client.upload("usual", items(), endless=True)


async def test_a_call_reaches_only_the_instance_that_it_names(client):
    async with sinew.connect() as other:
        await client.serve("who", lambda _: "a", metadata={"is": "a"}, cache=sinew.Cache(ttl=60))
        await other.serve("who", lambda _: "b", metadata={"is": "b"}, cache=sinew.Cache(ttl=60))
        instances = {instance.metadata["is"]: instance for instance in await client.lookup("who")}
        for name in "aabbab":
            assert await client.call("who", instance=instances[name], result=str) == name

    with pytest.raises(sinew.NotFound):
        await client.call("who", instance=instances["b"])
