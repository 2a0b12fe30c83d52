"""The keyword arguments of the operations. `None` selects an option's default."""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta, tzinfo
from os import PathLike
from typing import Literal, TypeAlias, TypedDict

from ._request import Request
from .records import AnsweredBy, Instance

Time: TypeAlias = float | timedelta
"""Seconds, or a timedelta."""

Headers: TypeAlias = Mapping[str, str | bytes]
Path: TypeAlias = str | PathLike[str]

Start: TypeAlias = Literal["first", "last", "new"] | int | datetime | timedelta
"""The oldest message, the last of each topic, the next one, a sequence number, a time, or an age."""


class Attention(float, enum.Enum):
    """Usual intervals of a user interface, for `every`."""

    HIGH = 0.1
    MEDIUM = 0.5
    LOW = 2.0
    NONE = math.inf


@dataclass(frozen=True)
class Cache:
    """Lets the callers' nodes cache results. Calls are equal if their logins, arguments and headers in `vary` are."""

    ttl: Time
    error_ttl: Time = 0
    max_bytes: int = 1 << 20
    vary: Sequence[str] = ()
    shared: bool = False
    """A result is the same for all callers, so any login may get it."""


class ClientOptions(TypedDict, total=False):
    name: str | None
    """Shown by `sinew clients`. Default: the program and its process id."""
    identity: Path | None
    """A key file, such as the NAME.id from `sinew grant`, which also names the realm and its servers."""
    compression: bool
    """Compresses runs of messages over 1 KiB."""
    connect_timeout: Time | None
    """For each server. Default 5 s."""
    close_timeout: Time | None
    """How long `close` waits for open calls, and then for the node. Default 5 s."""
    call_timeout: Time | None
    """For calls without a `timeout`. Default 10 s."""
    stream_timeout: Time | None
    """How long a request to a stream, bucket or queue is repeated. Default 10 s, or more while its answer arrives."""
    send_timeout: Time | None
    """How long `publish`, `publish_reported` and `flush` wait for a node that is away or behind. Default 20 s."""
    max_calls: int | None
    """Open calls; further ones wait. Default 256."""
    max_in_flight: int | None
    """Publishes that await a report; further ones wait. Default 4,096."""
    max_call_bytes: int | None
    """Default 64 MiB."""
    max_message_bytes: int | None
    """The largest payload to publish. Default: what the node allows."""


class ConnectOptions(ClientOptions, total=False):
    context: str | None
    """A context saved by `sinew context`, or "none". Default: SINEW_CONTEXT, else the one in use."""
    realm: str | None
    pin: str | None
    """The output of `sinew realm pin`, or the keys of nodes. A password or token goes only to a node that matches."""
    user: str | None
    password: str | None
    token: str | None
    """From `sinew grant --secret`, or from an identity provider."""
    token_file: Path | None
    """Holds the token. It is read again before the token expires, and a newer one keeps the connection open."""
    wait: bool
    """Waits for a node that is not up yet."""
    discover_servers: bool
    """With an `identity` or a `pin`, the client moves to other nodes once all its servers have failed. Default true.

    If the servers come from the `identity`, the client also prefers a node of that realm on its own host.
    """
    max_reconnects: int | None
    """Attempts after a lost connection. Default: no limit."""
    min_reconnect_delay: Time | None
    max_reconnect_delay: Time | None


class NodeOptions(ClientOptions, total=False):
    data_dir: Path | None
    """Holds the node's identity, streams, buckets and queues. Without it nothing is stored."""
    mesh: bool | str | None
    """The "host:port" where nodes meet; `True` is port 4500. If it is taken, this node joins the one that has it."""
    bootstrap: str | Sequence[str] | None
    """Nodes to join: "host", "host:port" or multiaddresses."""
    invite: Path | bytes | None
    """Joins a secured realm: the path of its join file, or the text of that file. Keep it secret."""
    wait_for_peers: int | None
    """Returns only when this many other nodes are up, and this node has learned the other members from them."""
    listen: str | Sequence[str] | None
    """URLs for other clients, such as "quic://127.0.0.1:4400" or "nats://127.0.0.1:4222"."""
    realm: str | None
    open: bool | None
    """Listens on all interfaces, and admits anyone who names the realm."""
    node_name: str | None
    config: Path | None
    """A configuration file of `sinew up`. The other options override it."""
    settings: Mapping[str, object] | None
    """Any keys of that file, such as {"limits.max_clients": 500}."""


class StoreOptions(TypedDict, total=False):
    headers: Headers | None
    id: str | bytes | None
    """A second message with this id is suppressed for two minutes."""
    ttl: Time | None
    """Drops the message if it waits on its way, or is stored, for longer."""


class DurableOptions(StoreOptions, total=False):
    if_last: int | None
    """Raises `WrongRevision` unless the last message on the topic has this number. With 0, there must be none."""
    if_stream_last: int | None
    """The same for the last number of the whole stream."""


class PublishOptions(StoreOptions, total=False):
    priority: int | None
    """From 0 to 255. On a full link between nodes, those above the default of 128 go first, and those below last."""
    retain: bool
    """Keeps the message as the topic's value. The payload `b""` deletes it, and the text `""` is refused."""
    require_subscribers: bool
    """Raises `NotFound` if the topic has no subscriber."""


class SubscribeOptions(TypedDict, total=False):
    group: str | None
    """A queue group: each message goes to one of its members."""
    policy: Literal["drop-oldest", "drop-newest", "latest", "block"] | None
    """What the node does when the subscription's queue is full."""
    every: Time | None
    """At most one message per topic in this time. 0 is every message, and `math.inf` a pause."""
    last_values: bool
    """Begins with the retained values."""
    buffer: int | None
    """The most messages that the node queues."""
    window: int | None
    """The most bytes in transit or unread in this process. Default 1 MiB."""


class CallOptions(TypedDict, total=False):
    timeout: Time | None
    """For the whole call, streams included. Default 10 s."""
    idle_timeout: Time | None
    """For a stream of answers: raises `TimedOut` when the wait for one item, even the first, takes this long."""
    headers: Headers | None
    idempotent: bool
    """Retries even a call that may have been executed."""
    patient: bool
    """Waits for a provider until the timeout."""
    hedged: bool
    """Also calls a second provider if the first is unusually slow. Only for idempotent calls."""
    fresh: bool
    """Bypasses cached results."""
    key: str | bytes | None
    """Calls with the same key go to the same provider."""
    strategy: Literal["balanced", "fastest", "round-robin"] | None
    priority: int | None
    """From 0 to 255. Under overload, lower ones are refused first. Default 128."""
    window: int | None
    """The most bytes of answers in transit or unread."""
    endless: bool
    """For calls with a stream: the timeout covers only the opening. The provider must allow it."""
    instance: Instance | AnsweredBy | None
    """Calls only this instance: a result of `lookup`, or the `answered_by` of an earlier call."""
    version: str | None
    """Calls only providers of this version, or fails."""
    parent: Request | None
    """The request that a handler is serving. The call ends by its deadline, and joins its trace."""


class ServiceOptions(TypedDict, total=False):
    about: str | None
    """One sentence, by which `find` finds the service."""
    metadata: Mapping[str, str] | None
    ttl: Time | None
    """How long the node keeps the service without a renewal."""


class AnnounceOptions(ServiceOptions, total=False):
    show_login: bool
    """The node adds the name of this client's login, which views of presence show, and which no client can forge."""


class HandlerOptions(ServiceOptions, total=False):
    version: str | None
    """The metadata `version`, which callers can ask for and the metrics show."""
    weight: int | None
    """Its share of the calls, relative to the other providers: from 0 to 10,000. Default 100."""
    concurrency: int | None
    """Calls that run at once, from 1 to 1,024. Default 64. With `batch` it counts batches, and the default is 1."""
    idempotent: bool
    """A call may be executed twice without harm, so nodes retry it."""
    cache: Cache | None
    endless: bool
    """Accepts streams without a deadline from callers who ask for that."""
    accept_late: bool
    """Like `endless`, but the handler decides about each such stream with `Request.accept` or `Request.decline`."""


class ServeOptions(HandlerOptions, total=False):
    batch: int | None
    """The handler gets a list with the arguments of up to this many waiting calls, and returns a list of results."""
    batch_wait: Time | None
    """How long the first call of a batch that is not full waits for more. Default 0."""


class StreamOptions(TypedDict, total=False):
    """`math.inf` removes a limit."""

    topics: str | Sequence[str] | None
    """The patterns to store, for streams only. Default "NAME.>"."""
    keep: Time | None
    keep_count: float | None
    keep_bytes: float | None
    keep_last: float | None
    """Messages per topic. In a bucket, the length of a key's history."""
    full: Literal["drop-oldest", "refuse"] | None
    dedup: Time | None
    """How long message ids are remembered. Default 2 min."""
    replicas: Literal[1, 3, 5] | None
    without: Sequence[str] | None
    """Creates the realm's first stream although these nodes do not answer."""
    no_ack: bool | None
    """Acknowledges a stream's publishers without waiting for the store, so their messages can be lost."""
    replies: Literal["always", "if-unanswered", "never"] | None
    """Which requests of NATS clients get JetStream's acknowledgement."""
    copy: Literal["to-hub", "from-hub", "none"] | None
    """In a leaf realm: copies it across the uplink."""


class PurgeOptions(TypedDict, total=False):
    from_seq: int | None
    to_seq: int | None
    keep_newest: int | None
    """Spares this many of the messages that would be removed."""


class LockOptions(TypedDict, total=False):
    ttl: Time | None
    """How long the lock outlasts a holder that has died: from 1 s to a day. Default 30 s."""
    bucket: str | None
    """Default "locks"."""


class PutOptions(TypedDict, total=False):
    if_revision: int | None
    """Raises `WrongRevision` unless the key has this revision. With 0, the key must have no value."""
    ttl: Time | None
    """Deletes the key after this time."""


class PushOptions(TypedDict, total=False):
    key: str | None
    """Written like a topic. The jobs of one key run one after another."""
    delay: Time | None
    id: str | bytes | None
    """A second job with this id is not stored, within the queue's `dedup` time."""
    headers: Headers | None


class ScheduleOptions(TypedDict, total=False):
    every: Time | None
    """The interval, at least 1 s."""
    cron: str | None
    """Minute, hour, day, month and weekday, as in "30 2 * * mon-fri". Seconds may come first."""
    time_zone: str | tzinfo | None
    """That of `cron`: a name such as "Europe/Berlin", or a `ZoneInfo`. Default UTC."""
    key: str | None
    headers: Headers | None


class WorkOptions(TypedDict, total=False):
    ack_wait: Time | None
    """How long any worker may be silent about a message before it is delivered again. Default 30 s."""
    max_deliveries: int | None
    """After this many failures a message becomes a dead letter. Default 20."""
    prefetch: int | None
    """The most messages that this worker fetches at once. Default 500."""
    order_by: Literal["key", "topic", "none"] | Sequence[int] | None
    """All workers together get one message at a time for each key, topic, or these tokens of it, counted from 1."""


class RunOptions(WorkOptions, total=False):
    concurrency: int | None
    """Jobs that run at once, from 1 to 1,000. Default 1."""
    time_limit: Time | None
    """Fails an attempt after this time. Default: no limit."""
    backoff: Time | Sequence[Time] | None
    """The pauses after a job's first, second and later failures. The last repeats. Default 0, 1, 5, 30 and 120 s."""
    max_jobs: int | None
    """Stops after this many attempts."""
