"""Like `http-subscriber`, on a topic that no stream keeps."""

from .http_subscriber import Get


class Live(Get):
    source = "http-live"
    is_stored = False


CLIENT = Live
