"""Workers that share a pull consumer. The first takes single messages, and the others batches."""

from .jetstream_pull import Pull


class Shared(Pull):
    most = 3

    def prepare(self) -> None:
        super().prepare()
        self.batch = 1 if self.host is self.cluster.hosts[0] else 20


CLIENT = Shared
