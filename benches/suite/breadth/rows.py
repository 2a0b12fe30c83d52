"""What benches/breadth measures."""

import dataclasses
from typing import Any

from .payloads import KIB, MIB


@dataclasses.dataclass(frozen=True)
class Row:
    """`case` names a function in this package, benches/drivers/growth.rs or typescript/bench/breadth. With `small`, the peer is Sinew with those arguments."""

    key: str
    feature: str
    input: str
    case: str
    peer: str
    arguments: dict[str, int]
    helper: str | None = None
    small: dict[str, int] | None = None

    @property
    def interface(self) -> str:
        return self.key.partition("-")[0]

    @property
    def is_embedded(self) -> bool:
        return self.interface == "embedded"


def versus(
    name: str, feature: str, input: str, case: str, peer: str, helper: str | None = None, **arguments: Any
) -> Row:
    return Row(name, feature, input, case, peer, arguments, helper)


def growth(name: str, feature: str, case: str, small: int, large: int, helper: str | None = None) -> Row:
    return Row(name, feature, f"{large:,}", case, f"itself, {small:,}", {"count": large}, helper, {"count": small})


def after_pause(name: str, input: str, **arguments: Any) -> Row:
    """A link that has been silent may take more round trips, which a tight loop never shows."""
    return versus(name, "call after 10 ms", input, "embedded_calls", "zenoh", "embedded_responder", pause_ms=10, **arguments)


INTERFACES = {
    "py": "asyncio",
    "blocking": "blocking",
    "embedded": "embedded",
    "rs": "Rust",
    "ts": "Node.js",
    "cli": "command",
    "http": "HTTP",
}

# fmt: off
ROWS = [
    versus("py-connect", "connect and close", "", "connect", "nats"),
    versus("py-pub-flush", "publish, flush", "100 B", "publish_flush", "nats", size=100),
    versus("py-pub-trip", "message there and back", "100 B JSON", "round_trip", "nats", "responder"),
    versus("py-pub-json", "messages, many", "100 B JSON", "burst", "nats", "responder", size=0, count=5000),
    versus("py-pub-large", "messages, many", "256 KiB", "burst", "nats", "responder", size=256 * KIB, count=12),
    versus("py-call", "call", "100 B", "calls", "grpc", "responder", size=100),
    versus("py-call-64", "call, 64 at a time", "100 B", "calls", "grpc", "responder", size=100, at_once=64),
    versus("py-call-1m", "call", "1 MiB", "calls", "grpc", "responder", size=MIB),
    versus("py-call-1m-64", "call, 64 at a time", "1 MiB", "calls", "grpc", "responder", size=MIB, at_once=64),
    versus("py-call-typed", "call with pydantic", "100 B", "typed_calls", "nats", "responder", lines=1),
    versus("py-call-typed-large", "call with pydantic", "100 KB", "typed_calls", "nats", "responder", lines=2000),
    versus("py-call-stream", "streamed result", "100 B", "streamed", "grpc", "responder", size=100, count=1000),
    versus("py-call-stream-large", "streamed result", "256 KiB", "streamed", "grpc", "responder",
           size=256 * KIB, count=50),
    growth("py-lookup", "lookup among services", "lookup", 10, 2000, "crowd"),
    growth("py-search", "search, per service", "search", 10, 2000, "crowd"),
    growth("py-presence-load", "presence, load an entry", "presence_load", 100, 10_000, "crowd"),
    growth("py-presence-update", "presence, update", "presence_update", 100, 10_000, "crowd"),
    growth("py-retained-load", "retained, load an entry", "retained_load", 100, 10_000),
    growth("py-retained-update", "retained, update", "retained_update", 100, 10_000),
    versus("py-append", "stream append", "100 B", "append", "jetstream", size=100),
    versus("py-append-sync", "stream append", "100 B", "append", "sync", size=100),
    versus("py-append-many", "stream append, many", "100 B", "append_many", "jetstream", size=100, count=1000),
    versus("py-append-large", "stream append", "256 KiB", "append", "sync", size=256 * KIB),
    versus("py-replay", "stream replay", "100 B", "replay", "jetstream", size=100, count=10_000),
    versus("py-replay-large", "stream replay", "256 KiB", "replay", "jetstream", size=256 * KIB, count=200),
    versus("py-queue-add", "queue add", "100 B JSON", "queue_add", "sync"),
    versus("py-queue-work", "queue work", "100 B JSON", "queue_work", "jetstream", count=3000),
    versus("py-bucket-put", "bucket put", "100 keys", "bucket_put", "sync", count=100),
    versus("py-bucket-get", "bucket get", "50,000 keys", "bucket_get", "jetstream", count=50_000),
    versus("py-bucket-keys", "bucket keys, per key", "100 keys", "bucket_keys", "jetstream", count=100),
    versus("py-bucket-keys-large", "bucket keys, per key", "50,000 keys", "bucket_keys", "jetstream", count=50_000),
    growth("py-bucket-match", "bucket, list 10 keys among", "bucket_match", 100, 50_000),
    versus("py-bucket-watch", "bucket put until watched", "100 keys", "bucket_watch", "sync", count=100),
    versus("py-object-put", "object put", "1 MiB", "object_put", "jetstream", size=MIB),
    versus("py-object-get", "object get", "1 MiB", "object_get", "jetstream", size=MIB),
    versus("py-object-put-large", "object put", "100 MiB", "object_put", "jetstream", size=100 * MIB),
    versus("py-object-get-large", "object get", "100 MiB", "object_get", "jetstream", size=100 * MIB),

    versus("blocking-script", "script that publishes once", "", "script", "nats"),
    versus("blocking-call", "call", "100 B", "blocking_calls", "grpc", "blocking_responder", size=100),
    versus("blocking-call-stream", "streamed result", "100 B", "blocking_streamed", "grpc", "blocking_responder",
           size=100, count=1000),

    # benches/sdks/embedded has the rows without a pause.
    after_pause("embedded-pause", ""),
    after_pause("embedded-pause-work", "10 ms of work", work_ms=10),
    after_pause("embedded-pause-far", "network link", is_far=True),
    after_pause("embedded-pause-far-work", "network link, 10 ms of work", is_far=True, work_ms=10),

    # The benchmarks `compare`, `calls` and `streams` have the rows of Rust against peers.
    growth("rs-lookup", "lookup among services", "lookup", 10, 2000, "crowd"),
    growth("rs-presence-load", "presence, load an entry", "presence_load", 100, 10_000, "crowd"),
    growth("rs-presence-update", "presence, update", "presence_update", 100, 10_000, "crowd"),
    growth("rs-retained-load", "retained, load an entry", "retained_load", 100, 10_000),
    growth("rs-retained-update", "retained, update", "retained_update", 100, 10_000),
    growth("rs-bucket-get", "bucket get", "bucket_get", 100, 50_000),
    growth("rs-bucket-keys", "bucket keys, per key", "bucket_keys", 5000, 50_000),
    growth("rs-bucket-match", "bucket, list 10 keys among", "bucket_match", 100, 50_000),

    versus("ts-connect", "connect and close", "", "connect", "nats"),
    versus("ts-pub-trip", "message there and back", "100 B JSON", "roundTrip", "nats", "responder"),
    versus("ts-pub-json", "messages, many", "100 B JSON", "burst", "nats", "responder", size=0, count=5000),
    versus("ts-pub-large", "messages, many", "256 KiB", "burst", "nats", "responder", size=256 * KIB, count=12),
    versus("ts-call-64", "call, 64 at a time", "100 B JSON", "calls", "nats", "responder", size=0, atOnce=64),
    versus("ts-call-1m", "call", "1 MB", "calls", "nats", "responder", size=1_000_000),
    versus("ts-call-stream", "streamed result", "100 B", "streamed", "nats", "responder", size=100, count=1000),
    growth("ts-presence-update", "presence, update", "presenceUpdate", 100, 10_000, "crowd"),
    growth("ts-retained-load", "retained, load an entry", "retainedLoad", 100, 10_000),
    growth("ts-retained-update", "retained, update", "retainedUpdate", 100, 10_000),
    versus("ts-append-many", "stream append, many", "100 B", "appendMany", "jetstream", size=100, count=1000),
    versus("ts-replay", "stream replay", "100 B", "replay", "jetstream", size=100, count=10_000),
    versus("ts-read-last", "last 50 of a topic", "1 in 1,000", "readLast", "jetstream", count=50, topics=1000),
    versus("ts-queue-work", "queue work", "100 B JSON", "queueWork", "jetstream", count=1000),
    versus("ts-bucket-get", "bucket get", "100 keys", "bucketGet", "jetstream", count=100),
    versus("ts-bucket-keys-large", "bucket keys, per key", "50,000 keys", "bucketKeys", "jetstream", count=50_000),
    growth("ts-bucket-view", "bucket put until in view", "bucketView", 100, 50_000),

    versus("cli-pub", "one `pub`", "", "command_pub", "mosquitto"),
    versus("cli-kv-get", "one `kv get`", "", "command_get", "mosquitto"),
    growth("cli-call", "one `call` among services", "command_call", 10, 2000, "crowd"),
    versus("cli-pipe", "`pub --lines` to `sub`", "100,000 lines", "command_pipe", "mosquitto", count=100_000),
    versus("cli-serve-exec", "call of `serve --exec cat`", "100 B", "calls", "nats", "exec_responder", size=100),
    growth("cli-kv-ls", "`kv ls`, per key", "command_list", 5000, 50_000),

    versus("http-pub", "POST /pub", "100 B", "http_publish", "gateway", size=100),
    versus("http-sub", "GET /sub, many", "100 B JSON", "http_subscribe", "gateway", count=5000),
    versus("http-call", "POST /req", "100 B", "http_calls", "gateway", "responder", size=100),
    versus("http-call-1m", "POST /req", "1 MB", "http_calls", "gateway", "responder", size=1_000_000),
    versus("http-bucket-get", "GET /kv", "100 keys", "http_get", "gateway", count=100),
    growth("http-bucket-keys", "GET /kv pages, per key", "http_keys", 100, 50_000),
    versus("http-queue-work", "POST /take and /ack", "100 B JSON", "http_work", "gateway", count=200),
]
# fmt: on
