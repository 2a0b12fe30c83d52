"""Messaging without a broker: publish and subscribe, calls, durable queues, and a node inside your program.

`connect` and `embedded` give a client for asyncio. `sinew.blocking` has the same functions for other code.
"""

from . import _native, blocking
from ._client import Answer, Client, connect, embedded
from ._codec import Json
from ._feeds import Demand, Feed, Subscription
from ._handlers import Request
from ._native import Message
from ._node import Node
from ._services import Announcement, Serving
from ._streams import Bucket, Job, Queue, Receipt, Stream
from .errors import (
    AppError,
    Conflict,
    ConnectError,
    Denied,
    Ended,
    Error,
    Forked,
    InvalidArgument,
    NoProvider,
    NotFound,
    Overloaded,
    TimedOut,
    UnknownOutcome,
    WrongRevision,
)
from .options import Attention, Cache
from .records import (
    CaughtUp,
    Connection,
    ConnectionEvent,
    ConsumerInfo,
    Entry,
    Event,
    Found,
    Instance,
    Lagged,
    Match,
    Reply,
    Report,
    Resumed,
    Resync,
    Service,
    ServiceChange,
    Settled,
    Stale,
    Stored,
    StoredMessage,
    StreamInfo,
)

__version__ = _native.VERSION
__all__ = [
    "Announcement", "Answer", "AppError", "Attention", "Bucket", "Cache", "CaughtUp", "Client", "Conflict",
    "ConnectError", "Connection", "ConnectionEvent", "ConsumerInfo", "Demand", "Denied", "Ended", "Entry", "Error",
    "Event", "Feed", "Forked", "Found", "Instance", "InvalidArgument", "Job", "Json", "Lagged", "Match", "Message",
    "NoProvider", "Node", "NotFound", "Overloaded", "Queue", "Receipt", "Reply", "Report", "Request", "Resumed",
    "Resync", "Service", "ServiceChange", "Serving", "Settled", "Stale", "Stored", "StoredMessage", "Stream",
    "StreamInfo", "Subscription", "TimedOut", "UnknownOutcome", "WrongRevision", "blocking", "connect", "embedded",
]  # fmt: skip
