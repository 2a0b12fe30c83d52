"""The loads of `benches/messages/crowds`. Each starts its servers and prepares what it can before the clock starts."""

import contextlib
import random
import secrets
import socket
import time

from .crowds_cluster import LiveCluster, Result, StoreCluster, System
from .crowds_inbox import READ_BYTES, Inbox, Inboxes
from .process import Failed, Run
from .raw_nats import CONNECT, PATIENCE_SECS, publish

PAYLOAD_BYTES = 128
WARM_UP_ROUNDS = 2
PROBE_SECS = 0.005
CHECKS_AT_ONCE = 1_000
KEYS = 2_000
READS_AT_ONCE = 50
# Only an acknowledgement of JetStream has the first, and only a value that was found has the second.
ACKNOWLEDGEMENT = b'"seq"'
VALUE = b"Nats-Sequence"


def message(subject: str, reply: str = "") -> bytes:
    return publish(subject, secrets.token_hex(PAYLOAD_BYTES // 2), reply)


def broadcasts(run: Run, system: System, rounds: int, *, nodes: int, publishers: int, burst: int) -> Result:
    """Deliveries to a subscriber on each node. In a round each publisher writes one burst, and two rounds are in flight."""
    cluster = LiveCluster(run, system, nodes)
    subscribers = cluster.subscribe([(node, "site.>") for node in range(nodes)])
    inboxes = run.stack.enter_context(Inboxes([subscriber.socket for subscriber in subscribers]))
    writes = [(cluster.connect(node).socket, b"".join(message(f"site.{node}.{topic}") for topic in range(burst))) for node in range(publishers)]
    per_round = publishers * burst * nodes

    def send(count: int) -> int:
        before = inboxes.count
        for earlier in range(count):
            for link, text in writes:
                link.sendall(text)
            inboxes.wait(before + earlier * per_round)

        inboxes.wait(before + count * per_round)
        return count * per_round

    cluster.settle()
    send(WARM_UP_ROUNDS)
    result = cluster.timed(lambda: send(rounds))

    inboxes.expect_each((WARM_UP_ROUNDS + rounds) * publishers * burst)
    return result


def requests(run: Run, system: System, rounds: int, *, nodes: int, callers: int) -> Result:
    """Answered requests. The callers are spread over the nodes and ask once in each round. The provider is on the last node."""
    cluster = LiveCluster(run, system, nodes)
    provider, *connections = cluster.subscribe([(nodes - 1, "ask g"), *((caller % nodes, f"_INBOX.c{caller}.*") for caller in range(callers))])
    links = [connection.socket for connection in connections]
    inboxes = run.stack.enter_context(Inboxes(links))

    writes = [(link, message("ask", f"_INBOX.c{caller}.1")) for caller, link in enumerate(links)]
    answer = secrets.token_hex(PAYLOAD_BYTES // 2)

    def ask(count: int) -> int:
        for _ in range(count):
            for link, text in writes:
                link.sendall(text)
            provider.socket.sendall(b"".join([publish(provider.receive()[0], answer) for _ in writes]))
            inboxes.wait(inboxes.count + callers)
        return count * callers

    cluster.settle()
    ask(WARM_UP_ROUNDS)
    result = cluster.timed(lambda: ask(rounds))

    inboxes.expect_each(WARM_UP_ROUNDS + rounds)
    return result


def short_connections(run: Run, system: System, count: int, *, nodes: int) -> Result:
    """Connections to the first node, one after the other. Each subscribes, publishes to nobody, flushes and leaves."""
    cluster = LiveCluster(run, system, nodes)
    host, port = cluster.addresses[0].split(":")
    writes = [f"{CONNECT}\r\nSUB mine.{number} 1\r\n".encode() + message("visit") + b"PING\r\n" for number in range(count)]

    def visit(text: bytes) -> None:
        with socket.create_connection((host, int(port)), PATIENCE_SECS) as link:
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            link.sendall(text)

            seen = b""
            while b"PONG\r\n" not in seen:
                data = link.recv(READ_BYTES)
                seen += data
                if not data or b"\n-ERR" in seen:
                    raise Failed(f"the server refused a short connection: {seen[-200:]!r}")

    def visit_all() -> int:
        for text in writes:
            visit(text)
        return count

    cluster.settle()
    return cluster.timed(visit_all)


def subscriptions(run: Run, system: System, count: int, *, nodes: int) -> Result:
    """Subscriptions of one connection to the last node, until a message from the first node reaches the last of them."""
    cluster = LiveCluster(run, system, nodes)
    subscriber = cluster.connect(nodes - 1)
    publisher = cluster.connect(0).socket

    prefixes = [f"device.{device:07}.commands" for device in range(count)]
    text = "".join(f"SUB {prefix}.> {sid}\r\n" for sid, prefix in enumerate(prefixes, 1)).encode()
    probe = message(f"{prefixes[-1]}.x")

    def subscribe() -> int:
        subscriber.socket.sendall(text)
        subscriber.flush()

        # A probe is dropped while the first node does not know the subscription.
        probes = Inbox(subscriber.socket)
        subscriber.socket.settimeout(PROBE_SECS)
        deadline = time.monotonic() + PATIENCE_SECS
        while not probes.count:
            if time.monotonic() > deadline:
                raise Failed("the last subscription never got a message")
            publisher.sendall(probe)
            with contextlib.suppress(TimeoutError):
                probes.read()
        return count

    cluster.settle()
    result = cluster.timed(subscribe)

    # The other subscriptions must work too. The payload tells their messages from late probes.
    subscriber.socket.settimeout(PATIENCE_SECS)
    checks = Inbox(subscriber.socket, b"check")
    for first in range(0, count, CHECKS_AT_ONCE):
        batch = prefixes[first:first + CHECKS_AT_ONCE]
        publisher.sendall(b"".join(publish(f"{prefix}.x", "check") for prefix in batch))
        checks.wait(first + len(batch))

    checks.expect(count)
    return result


def stream_writes(run: Run, system: System, count: int, *, nodes: int, writers: int) -> Result:
    """Acknowledged writes to a stream. The writers are spread over the nodes, and each has one write in flight."""
    cluster = StoreCluster(run, system, nodes, "S", subjects=["site.>"])
    links = [cluster.connect(writer % nodes, f"_INBOX.w{writer}").socket for writer in range(writers)]
    inboxes = run.stack.enter_context(Inboxes(links, ACKNOWLEDGEMENT))
    texts = {inbox: message(f"site.{writer}", f"_INBOX.w{writer}") for writer, inbox in enumerate(inboxes.all)}

    def write() -> int:
        for inbox, text in texts.items():
            inbox.link.sendall(text)

        while inboxes.count < count:
            for key, _ in inboxes.readable(count):
                inbox = key.data
                if inbox.read():
                    inboxes.count += 1
                    inbox.link.sendall(texts[inbox])
        return inboxes.count

    cluster.settle()
    result = cluster.timed(write)

    sent = inboxes.count + writers
    inboxes.wait(sent)
    if (stored := cluster.info()["state"]["messages"]) != sent:
        raise Failed(f"{sent:,} writes were acknowledged, but {stored:,} are stored")

    return result


def key_reads(run: Run, system: System, count: int, *, nodes: int) -> Result:
    """Direct reads of random keys from a bucket, several at a time, by one connection."""
    cluster = StoreCluster(run, system, nodes, "KV_b", subjects=["$KV.b.>"], max_msgs_per_subject=1, discard="new",
                           allow_direct=True, allow_rollup_hdrs=True, deny_delete=True)
    writer = cluster.connect(0, "_INBOX.w").socket
    writer.sendall(b"".join(message(f"$KV.b.k{key}", "_INBOX.w") for key in range(KEYS)))
    Inbox(writer, ACKNOWLEDGEMENT).wait(KEYS)

    # A read at the leader is cheaper, so the election must not decide where the reader is.
    follower = (cluster.wait_for_replicas() + 1) % nodes
    values = Inbox(cluster.connect(follower, "_INBOX.r").socket, VALUE)
    reads = [publish(f"$JS.API.DIRECT.GET.KV_b.$KV.b.k{key}", reply="_INBOX.r") for key in range(KEYS)]
    batches = [b"".join(random.choices(reads, k=READS_AT_ONCE)) for _ in range(count // READS_AT_ONCE)]

    def read() -> int:
        for batch in batches:
            values.link.sendall(batch)
            values.wait(values.count + READS_AT_ONCE)
        return values.count

    cluster.settle()
    result = cluster.timed(read)

    values.expect(len(batches) * READS_AT_ONCE)
    return result
