import asyncio
import logging
import math
from datetime import timedelta

import pytest
from conftest import until, wait_until

import sinew


async def test_bytes_stay_bytes_text_stays_text_and_the_rest_is_json(client):
    async with client.subscribe("a.*") as messages:
        for payload in (b"\xff\x00", bytearray(b"ab"), memoryview(b"cd"), "grüß", {"n": [1, None]}, 21.5):
            await client.publish("a.b", payload)
        payloads = [(await messages.next()).payload for _ in range(6)]
    assert payloads == [b"\xff\x00", b"ab", b"cd", "grüß".encode(), b'{"n":[1,null]}', b"21.5"]


async def test_a_message_has_its_details(client):
    await client.publish("a", [1, 2], headers={"tenant": "acme", "raw": b"\xff"}, id="x", retain=True)
    await client.flush()
    message = await (await client.subscribe("a", last_values=True)).next()
    assert (message.topic, message.json(list[float]), message.text) == ("a", [1.0, 2.0], "[1,2]")
    assert (message.publisher, message.retained) == (client.id, True)
    assert message.headers["tenant"] == "acme" and ("raw", b"\xff") in message.raw_headers
    assert sinew.Message("a", "1", {"k": "v"}).headers == {"k": "v"}


async def test_many_messages_arrive_in_order_while_the_same_loop_publishes(client):
    async def publish():
        for number in range(50_000):
            await client.publish("a", str(number))

    messages = await client.subscribe("a", policy="block")
    publishing = asyncio.create_task(publish())
    assert [int((await anext(messages)).payload) for _ in range(50_000)] == list(range(50_000))
    await publishing


@pytest.mark.parametrize("payload", ["text", {"json": 1}])
async def test_a_loop_of_publishes_lets_other_tasks_run(client, payload):
    other = asyncio.create_task(asyncio.sleep(0))
    while not other.done():
        await client.publish("a", payload)


async def test_an_acked_message_is_confirmed_only_when_python_takes_it(client):
    messages = await client.subscribe("a")
    assert (await client.publish_acked("a", "1", timeout=timedelta(milliseconds=200))).delivered == 0
    second = asyncio.create_task(client.publish_acked("a", "2", timeout=60))
    assert [(await messages.next()).text for _ in range(2)] == ["1", "2"]
    assert (await second).complete
    assert (await client.publish_reported("a")).matched == 1


def overflow(client):
    messages = client.subscribe("a", buffer=10, window=64)
    for number in range(1000):
        client.publish("a", str(number))
        if number % 50 == 0:
            client.flush()
    client.flush()
    return messages


def test_a_gap_is_an_event_with_the_number_of_missed_messages(sinew_client):
    seen = missed = 0
    for event in overflow(sinew_client).events():
        if isinstance(event, sinew.Lagged):
            missed += event.missed
        else:
            seen += 1
        if seen + missed == 1000:
            break
    assert missed > 0 and event.text == "999"


def test_a_gap_is_logged_otherwise(sinew_client, caplog):
    seen = 0
    for message in overflow(sinew_client):
        seen += 1
        if message.text == "999":
            break
    assert seen + sum(record.args[1] for record in caplog.records if "missed" in record.msg) == 1000 > seen


def test_only_the_first_gap_of_the_policy_latest_is_a_warning(sinew_client, caplog):
    caplog.set_level(logging.DEBUG, logger="sinew")
    messages = sinew_client.subscribe("a", policy="latest", buffer=10, window=64)

    for _ in range(2):
        for number in range(200):
            sinew_client.publish("a", str(number))
        sinew_client.flush()

        while messages.next().text != "199":
            pass

    first, *later = [record.levelname for record in caplog.records if "missed" in record.msg]
    assert (first, set(later)) == ("WARNING", {"DEBUG"})


async def test_cancelled_waits_lose_no_message(client):
    messages, received = await client.subscribe("a"), []
    for number in range(200):
        waiting = asyncio.create_task(messages.next())
        await client.publish("a", number)
        await asyncio.sleep(number % 4 / 2000)
        waiting.cancel()
        received += [
            done for done in await asyncio.gather(waiting, return_exceptions=True) if type(done) is sinew.Message
        ]
    await messages.stop()
    received += [message async for message in messages]
    assert [message.json() for message in received] == list(range(200))


async def test_several_readers_share_a_subscription_and_all_end_with_it(client):
    messages = await asyncio.create_task(client.subscribe("a"))

    async def read():
        return [message.json() async for message in messages]

    readers = asyncio.gather(read(), read(), read())
    for number in range(100):
        await client.publish("a", number)
    await client.flush()
    await messages.stop()
    assert sorted(sum(await readers, [])) == list(range(100))
    with pytest.raises(sinew.Ended):
        await messages.next()


async def test_closing_the_client_ends_its_loops_and_refuses_more(client):
    waiting = asyncio.create_task(anext(await client.subscribe("a"), "ended"))
    closed = asyncio.create_task(client.wait_closed())
    await asyncio.sleep(0)
    await client.close()
    assert await waiting == "ended" and await closed is None
    with pytest.raises(sinew.ConnectError, match="closed"):
        await client.publish("a")


@pytest.mark.parametrize(
    ("mistake", "error", "words"),
    [
        (lambda client: client.publish("a b"), ValueError, "space"),
        (lambda client: client.publish("a", bytes(2 << 20)), sinew.InvalidArgument, "1048576"),
        (lambda client: client.publish("a", object()), TypeError, "cannot send"),
        (lambda client: client.publish("a", retian=True), TypeError, "retian"),
        (lambda client: client.publish("a", ttl="5s"), TypeError, "ttl: a time is"),
        (lambda client: client.publish("a", ttl=-1), sinew.InvalidArgument, "ttl: a time is"),
        (lambda client: client.publish("a", headers={"n": 1}), TypeError, "headers: expected str"),
        (lambda client: client.publish("a", require_subscribers=True), sinew.NotFound, "subscri"),
        (lambda client: client.subscribe("a", policy="oldest"), sinew.InvalidArgument, "policy: must be drop-oldest"),
        (lambda client: client.subscribe("a").next(timeout=0.01), TimeoutError, "10ms"),
    ],
)
def test_mistakes_are_named(sinew_client, mistake, error, words):
    with pytest.raises(error, match=words):
        mistake(sinew_client)


async def test_demand_follows_the_subscribers(client):
    async with client.demand("s") as demand:
        assert not demand.wanted and demand.every == math.inf
        due = asyncio.create_task(demand.due())
        viewer = await client.subscribe("s", every=sinew.Attention.MEDIUM)
        assert await due and demand.every >= 0.5
        viewer.set_every(0)
        await until(lambda: demand.every == 0)
    assert not await demand.due()


def test_a_client_reconnects_and_says_so(tmp_path, caplog):
    url = f"unix://{tmp_path}/s"
    with sinew.blocking.embedded(listen=url):
        client = sinew.blocking.connect(url)
        messages, events = client.subscribe("a"), client.events()
    wait_until(lambda: client.connection is None)
    with sinew.blocking.embedded(listen=url) as other, client:
        assert "disconnected" in list(iter(lambda: events.next().kind, "resubscribed"))
        other.publish("a", "back")
        assert messages.next().text == "back"
    assert "a: resumed" in caplog.text


def test_a_send_without_a_node_has_a_deadline() -> None:
    with sinew.blocking.embedded() as host:
        client = sinew.blocking.connect(host.node.url, send_timeout=0.05)
    wait_until(lambda: client.connection is None)

    with client:
        for send, executed in [(client.publish, "no"), (client.publish_reported, "maybe")]:
            with pytest.raises(sinew.TimedOut, match="not connected") as raised:
                send("a", "b")
            assert raised.value.executed == executed
