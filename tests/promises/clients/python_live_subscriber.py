"""Like `python-subscriber`, on a topic that no stream keeps."""

from .python_subscriber import SdkSubscriber


class Live(SdkSubscriber):
    source = "http-live"
    is_stored = False


CLIENT = Live
