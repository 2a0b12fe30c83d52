"""`POST /pub` on a topic that no stream keeps, so that it also succeeds on a node that is cut off."""

from .http import Post


class LivePost(Post):
    is_stored = False
    on_ordinary_days = False


CLIENT = LivePost
