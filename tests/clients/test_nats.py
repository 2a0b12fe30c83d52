"""nats-py and async-nats on a mesh of three nodes."""

import asyncio
import json
import os
import socket
import subprocess
import threading
import time

import nats
import nats.micro
import pytest

from nats_support import connect, eventually, flush, serve, settle, upper
from nodes import PATIENCE


async def received(subscription, count):
    return [await subscription.next_msg(PATIENCE) for _ in range(count)]


@pytest.mark.parametrize("scheme", ["nats", "http"])
async def test_messages_cross_nodes_in_order_with_their_headers(mesh, connect, name, scheme):
    publisher, subscriber = [await connect(node.url(scheme).replace("http", "ws"), name=name) for node in mesh[:2]]
    overlapping = [await subscriber.subscribe(f"{name}.{wildcard}") for wildcard in "*>"]
    await settle(mesh[1], subscriber)
    payloads = [b"", bytes(range(256)), os.urandom(publisher.max_payload), *(b"%d" % n for n in range(500))]
    headers = {"City": "Zurich", "Token": "x" * 20_000}
    for payload in payloads:
        await publisher.publish(f"{name}.a", payload)
    await publisher.publish(f"{name}.a", headers=headers)
    for subscription in overlapping:
        *plain, last = await received(subscription, len(payloads) + 1)
        assert [message.data for message in plain] == payloads
        assert last.headers == headers
    listed = next(client for client in mesh[1].api("clients") if client["name"] == name)
    assert (listed["protocol"], listed["subscriptions"]) == ("nats", 2)
    assert mesh[1].metric('sinew_protocol_clients{protocol="nats"}') >= 1


async def test_a_new_connection_never_loses_its_first_reply(mesh, connect, name):
    responder = await connect(mesh[1])
    await responder.subscribe(name, cb=upper)
    await settle(mesh[1], responder)
    for number in range(1_000):
        client = await nats.connect(mesh[0].url("nats"), connect_timeout=PATIENCE, inbox_prefix="_INBOX" if number % 2 else "replies")
        assert (await client.request(name, b"a", PATIENCE, old_style=number % 3 == 0)).data == b"A"
        await client.close()


async def test_a_new_inbox_gets_messages_from_every_node(mesh, connect, name):
    asker, responder, third = [await connect(node) for node in mesh]

    async def answer(request):
        await responder.publish(request.data.decode(), b"named")
        if request.reply:
            await request.respond(b"reply")

    await responder.subscribe(name, cb=answer)
    await settle(mesh[1], responder)
    for number in range(20):
        own, foreign = await asker.subscribe(asker.new_inbox()), await third.subscribe(third.new_inbox())
        await flush(third)
        await asker.publish(name, own.subject.encode(), reply=foreign.subject if number % 2 else "")
        assert (await own.next_msg(PATIENCE)).data == b"named"
        assert number % 2 == 0 or (await foreign.next_msg(PATIENCE)).data == b"reply"


async def test_requests_without_responders_fail_at_once(mesh, connect, name):
    client = await connect(mesh[0], no_echo=True)
    await client.subscribe(name, cb=upper)
    for subject in (name, f"{name}.nobody", "$SYS.REQ.SERVER.PING", "$JS.domain.API.INFO"):
        with pytest.raises(nats.errors.NoRespondersError):
            await client.request(subject, timeout=PATIENCE)
    assert (await client.jetstream(timeout=PATIENCE).account_info()).api.level == 2
    assert client.errors.empty()


async def test_a_request_reaches_a_sinew_service_and_the_subscribers(mesh, connect, serve, name):
    serve(mesh[2], f"{name}.upper", "tr a-z A-Z", mesh[0])
    serve(mesh[2], f"{name}.fail", "echo broken >&2; exit 7", mesh[0])
    client = await connect(mesh[0])
    watcher = await client.subscribe(f"{name}.>")
    reply = await client.request(f"{name}.upper", b"hello", PATIENCE, headers={"Correlation-Id": "7"})
    assert (reply.data, reply.headers) == (b"HELLO", {"Correlation-Id": "7"})
    assert (await watcher.next_msg(PATIENCE)).data == b"hello"
    reply = await client.request(f"{name}.fail", timeout=PATIENCE)
    assert reply.headers == {"Nats-Service-Error": "broken", "Nats-Service-Error-Code": "7"}


async def test_sinew_req_reaches_a_nats_micro_service(mesh, connect, name):
    async def fail(request):
        await request.respond_error("409", "taken")

    client = await connect(mesh[1])
    service = await nats.micro.add_service(client, name=name, version="1.0.0")
    await service.add_endpoint(name="upper", subject=f"{name}.upper", handler=upper)
    await service.add_endpoint(name="fail", subject=f"{name}.fail", handler=fail)
    await settle(mesh[1], client)
    for node in mesh[:2]:
        assert (await asyncio.to_thread(node.sinew, "req", f"{name}.upper", "hello")).stdout == b"HELLO\n"
    assert json.loads((await asyncio.to_thread(mesh[0].sinew, "req", f"$SRV.PING.{name}")).stdout)["name"] == name
    failed = await asyncio.to_thread(mesh[0].sinew, "req", f"{name}.fail", check=False)
    assert failed.returncode == 1 and b"409: taken" in failed.stderr
    assert mesh[0].sinew("req", f"{name}.nobody", check=False).returncode == 4
    assert mesh[0].sinew("call", f"{name}.upper", check=False).returncode == 4


async def test_a_queue_group_loses_nothing_when_members_drain_or_reach_their_maximum(mesh, connect, name):
    jobs = []

    async def work(message):
        jobs.append(int(message.data))

    publisher, leaving, limited = [await connect(mesh[0]) for _ in range(3)]
    staying = await connect(mesh[1])
    members = [await client.subscribe(name, queue="workers", cb=work) for client in (limited, leaving, staying)]
    await members[0].unsubscribe(limit=3)
    # With its own flush, drain() sends the PING before the UNSUB, and discards the messages that arrive after the PONG.
    leaving.flush = lambda: flush(leaving)
    await settle(mesh[1], limited, leaving, staying)
    for number in range(10_000):
        await publisher.publish(name, b"%d" % number)
        if number == 3_000:
            drained = asyncio.create_task(leaving.drain())
        if number % 100 == 99:
            await publisher.flush()
    await drained
    await eventually(lambda: len(jobs) >= 10_000, "all jobs are done")
    assert sorted(jobs) == list(range(10_000))


@pytest.mark.parametrize("subjects", [1, 300])
async def test_a_queue_group_shares_a_burst_with_a_member_that_has_other_subscriptions(mesh, connect, name, subjects):
    first, second = [await connect(mesh[0]) for _ in range(2)]
    await second.subscribe(f"{name}.*")
    members = [await client.subscribe(f"{name}.*", "workers") for client in (first, second, second)]
    await settle(mesh[0], first, second)
    for number in range(300):
        await first.publish(f"{name}.{number % subjects}")
    await eventually(lambda: sum(member.pending_msgs for member in members) == 300, "all jobs have arrived")
    assert min(member.pending_msgs for member in members) >= 40


async def test_a_queue_group_uses_its_workers_on_all_nodes(mesh, connect, name):
    clients = [await connect(node) for node in mesh]
    workers = [await client.subscribe(name, "workers") for client in clients]
    for node, client in zip(mesh, clients):
        await settle(node, client)
    for _ in range(300):
        await clients[0].publish(name)
        await flush(clients[0])
    await eventually(lambda: sum(worker.pending_msgs for worker in workers) == 300, "all jobs have arrived")
    assert min(worker.pending_msgs for worker in workers) >= 90


@pytest.mark.parametrize("flushes", [False, True])
async def test_other_nodes_know_a_subscription_after_a_request_or_a_flush(mesh, connect, name, flushes):
    async def update(request):
        await service.publish(request.data.decode(), b"update")

    client, service = await connect(mesh[0]), await connect(mesh[1])
    await service.subscribe(name, cb=update)
    await settle(mesh[1], service)
    for number in range(20):
        updates = await client.subscribe(f"{name}.{number}")
        if flushes:
            await flush(client)
            await service.publish(updates.subject, b"update")
        else:
            await client.publish(name, updates.subject.encode())
        assert (await updates.next_msg(PATIENCE)).data == b"update"


@pytest.mark.parametrize("told_by", ["reply", "payload", "a responder on the same node"])
async def test_a_subscription_for_one_reply_is_not_overtaken(mesh, connect, name, told_by):
    async def answer(request):
        await service.publish(request.reply or request.data.decode(), b"answer")

    async def delegate(request):
        await neighbour.publish(f"{name}.far", request.reply.encode())

    client, neighbour, service = [await connect(node) for node in (mesh[0], mesh[0], mesh[1])]
    await neighbour.subscribe(f"{name}.near", cb=delegate)
    await service.subscribe(f"{name}.far", cb=answer)
    await settle(mesh[1], service, neighbour)

    for number in range(20):
        answers = await client.subscribe(f"{name}.{number}")
        await answers.unsubscribe(limit=1)
        if told_by == "payload":
            await client.publish(f"{name}.far", answers.subject.encode())
        else:
            await client.publish(f"{name}.far" if told_by == "reply" else f"{name}.near", reply=answers.subject)
        assert (await answers.next_msg(PATIENCE)).data == b"answer"


async def test_a_burst_on_many_subjects_keeps_its_subjects_and_its_order(mesh, connect, name):
    publisher, near, far = [await connect(node) for node in (mesh[0], mesh[0], mesh[1])]
    everything = [await client.subscribe(f"{name}.*") for client in (near, far, far)]
    one = await far.subscribe(f"{name}.7")
    await settle(mesh[1], far, near)

    sent = [(f"{name}.{number % 400}", b"%d" % number) for number in range(1_200)]
    for number, (subject, payload) in enumerate(sent):
        await publisher.publish(subject, payload, headers={"rare": "header"} if number == 500 else None)

    for subscription in everything:
        assert [(message.subject, message.data) for message in await received(subscription, len(sent))] == sent
    assert [message.data for message in await received(one, 3)] == [b"7", b"407", b"807"]


async def test_each_request_of_a_burst_on_many_subjects_is_answered_or_has_no_responders(mesh, connect, name):
    asker, *workers = [await connect(node) for node in mesh]
    for node, worker in zip(mesh[1:], workers):
        await worker.subscribe(f"{name}.heard.*", "workers", cb=upper)
        await settle(node, worker)

    subjects = [f"{name}.{'unheard' if number % 300 in (0, 2, 3) else 'heard'}.{number}" for number in range(600)]
    requests = [asker.request(subject, subject.encode().ljust(300), PATIENCE) for subject in subjects]
    for subject, answer in zip(subjects, await asyncio.gather(*requests, return_exceptions=True)):
        if ".unheard." in subject:
            assert isinstance(answer, nats.errors.NoRespondersError)
        else:
            assert answer.data.strip() == subject.upper().encode()


async def test_unusual_subjects_and_an_own_reply_to_header_cross_nodes(mesh, connect, name):
    publisher, subscriber = await connect(mesh[0]), await connect(mesh[1])
    subjects = [f"{name}.cre*", f"{name}.a->b", f"${name}.a"]
    plain, dollar = [await subscriber.subscribe(pattern) for pattern in (f"{name}.*", f"${name}.a")]
    await settle(mesh[1], subscriber)
    for subject, subscription in zip(subjects, (plain, plain, dollar)):
        await publisher.publish(subject, headers={"reply-to": "bob@example.com"})
        message = await subscription.next_msg(PATIENCE)
        assert (message.subject, message.reply, message.headers) == (subject, "", {"reply-to": "bob@example.com"})


async def test_one_websocket_frame_can_hold_a_whole_reconnect_buffer(mesh, connect, name):
    subscriber, publisher = await connect(mesh[0]), await connect(mesh[0].url("http").replace("http", "ws"))
    subscription = await subscriber.subscribe(name)
    await flush(subscriber)
    await publisher._transport._ws.send_bytes(b"PUB %s 10000\r\n%s\r\n" % (name.encode(), bytes(10_000)) * 800)
    assert {message.data for message in await received(subscription, 800)} == {bytes(10_000)}


def test_a_node_without_logins_sends_a_nonce(mesh):
    with socket.create_connection(("127.0.0.1", mesh[0].port("nats")), PATIENCE) as connection:
        assert json.loads(connection.makefile().readline().removeprefix("INFO "))["nonce"]


async def test_a_reply_on_an_ordinary_subject_reaches_its_subscribers_on_all_nodes(mesh, connect, name):
    clients = [await connect(node) for node in mesh]
    await clients[1].subscribe(name, cb=upper)
    results = [await client.subscribe(f"{name}.results") for client in clients]
    for node, client in zip(mesh, clients):
        await settle(node, client)
    await clients[0].publish(name, b"a", reply=f"{name}.results")
    assert [(await result.next_msg(PATIENCE)).data for result in results] == [b"A"] * 3


async def test_an_interval_delivers_the_newest_message(mesh, connect, name):
    client = await connect(mesh[0])
    subscription = await client.subscribe(f"$every.200ms.{name}.>")
    for number in range(1_000):
        await client.publish(f"{name}.a", b"%d" % number)
    while (message := await subscription.next_msg(PATIENCE)).data != b"999":
        pass
    assert message.subject == f"{name}.a" and subscription.delivered < 100


async def test_a_stalled_subscriber_is_closed_as_a_slow_consumer(nodes, connect):
    node = nodes.node("--set", "limits.queue_memory=8MiB")
    subscriber = await connect(node)
    await subscriber.subscribe("flood")
    await settle(node, subscriber)
    flood = b'CONNECT {"verbose":false}\r\n' + b"PUB flood 10000\r\n%s\r\n" % bytes(10_000) * 3_000 + b"PING\r\n"
    # The blocking socket stalls the event loop, and the subscriber with it.
    with socket.create_connection(("127.0.0.1", node.port("nats"))) as publisher:
        publisher.sendall(flood)
        assert b"PONG\r\n" in publisher.makefile("rb")
    await eventually(lambda: subscriber.is_closed, "the subscriber is closed")

    # The node's error reaches only a client that reads its backlog in time.
    assert any(words in str(subscriber.last_error).lower() for words in ("slow consumer", "unexpected eof"))
    assert "slow consumer" in node.log.read_text()
    assert node.metric("sinew_dropped_total") > 0


async def test_limits_are_reported_in_words_that_the_client_knows(nodes, connect):
    node = nodes.node("--set", "limits.max_clients=1", "--set", "limits.max_subscriptions_per_client=1")
    client = await connect(node)
    first, _ = [await client.subscribe(subject) for subject in "ab"]
    assert "max_subscriptions_per_client" in str(await client.errors.get())
    await client.publish("a", headers={"Large": "x" * 40_000})
    assert "32768" in str(await client.errors.get())
    with pytest.raises(nats.errors.Error, match="maximum connections exceeded"):
        await connect(node)
    await client.publish("a", b"still here")
    assert (await first.next_msg(PATIENCE)).data == b"still here"


async def test_varz_and_connz_count_messages_and_keep_the_totals_of_closed_connections(nodes, connect):
    def page(path):
        return json.loads(node.admin(path))

    def counts(row):
        return [row[field] for field in ("subscriptions", "in_msgs", "in_bytes", "out_msgs", "out_bytes")]

    node = nodes.node()
    publisher, subscriber = [await connect(node, name=name) for name in ("publisher", "subscriber")]
    subscription = await subscriber.subscribe("a")
    await flush(subscriber)
    await publisher.publish("nobody", b"123")
    await publisher.publish("a", b"12345", headers={"k": "v"})
    await subscription.next_msg(PATIENCE)
    size = len("NATS/1.0\r\nk: v\r\n\r\n12345")
    assert list(map(counts, page("/connz")["connections"])) == [[0, 2, size + 3, 0, 0], [1, 0, 0, 1, size]]
    [second] = page("/connz?offset=1&limit=1")["connections"]
    assert (second["name"], second["cid"]) == ("subscriber", subscriber.client_id)
    [row] = page(f"/connz?cid={subscriber.client_id}&subs=true")["connections"]
    assert row["subscriptions_list"] == ["a"]
    assert [row["name"] for row in page("/connz?sort=subs")["connections"]] == ["subscriber", "publisher"]
    assert page("/healthz") == page("/healthz?js-enabled-only=true") == {"status": "ok"}
    await publisher.close()
    await eventually(lambda: page("/varz")["connections"] == 1, "the publisher is gone")
    assert counts(page("/varz")) == [1, 2, size + 3, 1, size]


async def test_the_clients_of_a_drained_node_move_to_another(nodes, connect):
    first, warned = nodes.node(), []

    async def warn():
        warned.append(True)

    clients = [await connect(first, allow_reconnect=True, reconnect_time_wait=0.05, lame_duck_mode_cb=warn) for _ in range(200)]
    subscriptions = [await client.subscribe("news") for client in clients]
    second = nodes.node("--bootstrap", first.ready["mesh"][0])
    await eventually(lambda: all(client.discovered_servers for client in clients), "the clients know the second node")
    await asyncio.to_thread(first.stop)
    await eventually(lambda: second.metric("sinew_subscriptions") == 200, "all clients have moved")
    second.sinew("pub", "news", "moved", "--level", "acked")
    assert [(await subscription.next_msg(PATIENCE)).data for subscription in subscriptions] == [b"moved"] * 200
    assert len(warned) == 200


@pytest.mark.skipif("ASYNC_NATS" not in os.environ, reason="ASYNC_NATS must name the program nats-client of benches/peers")
async def test_async_nats_publishes_subscribes_and_requests(mesh, name):
    def start(action, node, subject, *arguments):
        command = [os.environ["ASYNC_NATS"], action, subject, "--server", node.url("nats"), *arguments]
        return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def result(process):
        return json.loads(process.communicate(timeout=PATIENCE)[0])

    waiting = [start("sub", mesh[1], name, "--count", "5000"), start("serve", mesh[2], f"{name}.echo")]
    try:
        for process, node in zip(waiting, mesh[1:]):
            assert process.stdout.readline().startswith("ready")
            await settle(node)
        result(start("pub", mesh[0], name, "--count", "5000"))
        assert result(waiting[0]).items() >= {"received": 5_000, "lost": 0, "duplicated": 0, "reordered": 0}.items()
        assert result(start("call", mesh[0], f"{name}.echo", "--count", "500", "--parallel", "16"))["calls"] == 500
    finally:
        for process in waiting:
            process.kill()
            process.wait()


async def test_a_tracker_on_another_node_sees_a_client_come_and_go(mesh, connect, name):
    tracker = await connect(mesh[0])
    events, connects, wide = [await tracker.subscribe(subject) for subject in ("$SYS.>", "$SYS.ACCOUNT.*.CONNECT", "*.ACCOUNT.>")]
    await settle(mesh[0], tracker)
    client = await connect(mesh[1], name=name)
    cid = client.client_id
    await client.publish("$SYS.ACCOUNT.default.DISCONNECT", b"forged")
    assert "permissions violation" in str(await asyncio.wait_for(client.errors.get(), PATIENCE)).lower()
    await client.close()

    async def next_of_client(subscription):
        while (event := json.loads((message := await subscription.next_msg(PATIENCE)).data))["client"].get("name") != name:
            pass
        return message.subject, event

    seen = dict([await next_of_client(events), await next_of_client(events)])
    came, went = seen["$SYS.ACCOUNT.default.CONNECT"], seen["$SYS.ACCOUNT.default.DISCONNECT"]
    assert (await next_of_client(connects))[1] == came
    assert came["type"] == "io.nats.server.advisory.v1.client_connect"
    assert [came["client"][key] for key in ("id", "host", "acc", "lang")] == [cid, "127.0.0.1", "default", "python3"]
    assert (went["server"]["id"], went["client"]["id"]) == (came["server"]["id"], came["client"]["id"])
    assert (went["reason"], went["sent"]) == ("Client Closed", {"msgs": 1, "bytes": 6})
    assert wide.delivered == 0


def test_a_steady_reader_on_another_node_gets_a_whole_burst(nodes):
    first, second = nodes.mesh(2)
    count, message = 12_000, b" s 1 10000\r\n" + b"x" * 10_000 + b"\r\n"
    reader, writer = (socket.create_connection(("127.0.0.1", node.port("nats")), timeout=PATIENCE) for node in (second, first))
    with reader, writer, reader.makefile("rb") as lines:
        reader.sendall(b'CONNECT {"verbose":false}\r\nSUB s 1\r\nPING\r\n')
        while lines.readline() != b"PONG\r\n":
            pass
        second.settle()
        burst = b'CONNECT {"verbose":false}\r\n' + (b"PUB" + message.replace(b" s 1 ", b" s ")) * count
        writer.settimeout(None)
        threading.Thread(target=writer.sendall, args=[burst], daemon=True).start()
        for number in range(count):
            while (line := lines.readline()) == b"PING\r\n":
                pass
            assert line + lines.readline() == b"MSG" + message
            if number % 100 == 0:
                time.sleep(0.1)
    assert first.metric("sinew_dropped_total") + second.metric("sinew_dropped_total") == 0


@pytest.mark.parametrize("subject", ["x" * 513, ".".join("x" * 33)], ids=["bytes", "tokens"])
async def test_a_subject_beyond_the_limits_gives_an_error(mesh, connect, subject):
    client = await connect(mesh[0])
    await client.publish(subject, b"lost")
    assert "permissions violation for publish" in str(await asyncio.wait_for(client.errors.get(), PATIENCE)).lower()
    await flush(client)
