"""A plain `POST /pub`, which is never repeated."""

from . import DEADLINE_SECS, Publisher, _http


class Post(Publisher):
    transient = _http.TRANSIENT

    def work(self) -> None:
        with _http.connect(self) as connection:
            for write in self.writes():
                if _http.post(self, connection, f"/pub/{self.topic}?timeout={DEADLINE_SECS}s", write.payload):
                    self.answer(write, "acknowledged")


CLIENT = Post
