"""`POST /pub` at level acked, repeated with the same id until the status is 200."""

from ..history import Write
from . import DEADLINE_SECS, Publisher, _http


class PostWithId(Publisher):
    transient = _http.TRANSIENT
    unanswered: Write | None = None

    def work(self) -> None:
        with _http.connect(self) as connection:
            while not self.stopping.wait(self.pause()):
                write = self.unanswered or self.begin()
                self.unanswered = write

                path = f"/pub/{self.topic}?level=acked&id={self.name}-{write.number}&timeout={DEADLINE_SECS}s"
                if _http.post(self, connection, path, write.payload):
                    self.answer(write, "acknowledged")
                    self.unanswered = None


CLIENT = PostWithId
