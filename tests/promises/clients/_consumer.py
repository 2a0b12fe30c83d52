"""What the workers of JetStream's durable consumers share."""

from nats.aio.msg import Msg
from nats.js import JetStreamContext

from ..rig.cluster import STREAM
from . import Reader
from ._nats import NatsClient

ACK_WAIT_SECS = 4


class Consumer(NatsClient, Reader):
    source = "jetstream"
    ack_floor = 0

    async def create(self, jetstream: JetStreamContext, push_to: str | None = None) -> None:
        await jetstream.add_consumer(STREAM, durable_name=self.kind, filter_subject=self.topics, ack_wait=ACK_WAIT_SECS, deliver_subject=push_to)

    async def handle(self, message: Msg) -> None:
        self.receive(message.metadata.sequence.stream, message.data)
        await message.ack()

    async def read_ack_floor(self, jetstream: JetStreamContext) -> None:
        """Only at the end, when the consumer must have stored all acknowledgements."""
        if self.history.streams and (floor := (await jetstream.consumer_info(STREAM, self.kind)).ack_floor):
            self.ack_floor = floor.stream_seq

    def has_caught_up(self) -> bool:
        return super().has_caught_up() and all(message.seq <= self.ack_floor for message in self.reading.messages)
