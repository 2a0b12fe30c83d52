"""A plain `POST /pub`, which is never repeated."""

from . import Publisher, _http


class Post(Publisher):
    transient = _http.TRANSIENT
    interrupted = "write"

    def work(self) -> None:
        with _http.connect(self) as connection:
            for write in self.writes():
                if _http.ask(self, connection, "POST", f"/pub/{self.topic}?timeout={self.deadline}s", write.payload):
                    self.answer(write, "acknowledged")


CLIENT = Post
