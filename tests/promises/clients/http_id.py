"""`POST /pub` at level acked, repeated until the status is 200. It has an id if the set-up has ids."""

from . import Publisher, _http


class PostWithId(Publisher):
    transient = _http.TRANSIENT
    interrupted = "write"

    def work(self) -> None:
        with _http.connect(self) as connection:
            while not self.stopping.wait(self.pause()):
                write = self.begin_or_repeat()
                named = "" if self.cluster.setup.no_ids else f"&id={self.name}-{write.number}"

                path = f"/pub/{self.topic}?level=acked{named}&timeout={self.deadline}s"
                if _http.ask(self, connection, "POST", path, write.payload):
                    self.answer(write, "acknowledged")


CLIENT = PostWithId
