"""The libraries behind one interface, each used as its own manual shows."""

# mypy: disable-error-code="import-not-found, import-untyped"
import contextlib
import io
import json
from collections.abc import AsyncIterator, Callable
from typing import Any

from .payloads import MIB, noise, order_type

NATS_URL, GRPC_ADDRESS = "nats://127.0.0.1:4222", "127.0.0.1:50051"
GRPC_OPTIONS = [("grpc.max_receive_message_length", 64 * MIB)]


class Sinew:
    async def open(self) -> Any:
        import sinew

        self.client = await sinew.connect()
        self.flush, self.close = self.client.flush, self.client.close
        self.publish = self.publish_json = self.client.publish
        self.subscribe, self.call = self.client.subscribe, self.client.call
        self.append, self.send = self.client.publish_durable, self.client.send_durable
        return self

    bytes_of = staticmethod(lambda message: message.payload)
    json_of = staticmethod(lambda message: message.json())
    stored = staticmethod(lambda receipt: receipt.wait())

    async def serve(self) -> None:
        Order: Any = order_type()

        async def echo(body: bytes) -> bytes:
            return body

        async def order(order: Order) -> Order:
            return order

        async def items(wish: dict) -> AsyncIterator[Any]:
            item = noise(wish["size"])
            for _ in range(wish["count"]):
                yield item

        for handler in (echo, order, items):
            await self.client.serve(handler.__name__, handler)

    def call_typed(self, order: Any) -> Any:
        return self.client.call("order", order, result=type(order))

    def call_stream(self, wish: Any) -> Any:
        return self.client.call_stream("items", wish)

    async def create_stream(self) -> None:
        await self.client.stream("log").create(topics="log.>")

    def replay(self) -> Any:
        return self.client.stream("log").read("first", follow=False)

    async def create_queue(self) -> None:
        self.queue = self.client.queue("jobs")
        await self.queue.create()
        self.push, self.send_job = self.queue.push, self.queue.send

    async def work(self, count: int, handle: Callable[[Any], object]) -> None:
        async def handler(job: dict) -> None:
            handle(job)

        await self.queue.run(handler, max_jobs=count)

    async def create_bucket(self) -> Any:
        self.bucket = self.client.bucket("config")
        await self.bucket.create()
        return self.bucket

    async def keys(self) -> list[str]:
        return await self.bucket.keys()

    def watch(self) -> Any:
        return self.bucket.watch()

    async def create_objects(self) -> None:
        objects = self.client.objects("files")
        self.put_object, self.get_object = objects.put, objects.get


class Nats:
    async def open(self) -> Any:
        import nats

        self.client = await nats.connect(NATS_URL)
        self.js = self.client.jetstream()
        self.flush, self.close, self.publish = self.client.flush, self.client.close, self.client.publish
        self.append, self.send = self.js.publish, self.js.publish_async
        return self

    bytes_of = staticmethod(lambda message: message.data)
    json_of = staticmethod(lambda message: json.loads(message.data))
    stored = staticmethod(lambda future: future)

    def publish_json(self, topic: str, value: Any) -> Any:
        return self.client.publish(topic, json.dumps(value).encode())

    async def subscribe(self, topic: str) -> Any:
        subscription = await self.client.subscribe(topic)
        await self.client.flush()
        return subscription.messages

    async def serve(self) -> None:
        Order = order_type()

        async def echo(message: Any) -> None:
            await message.respond(message.data)

        async def order(message: Any) -> None:
            await message.respond(Order.model_validate_json(message.data).model_dump_json().encode())

        for handler in (echo, order):
            await self.client.subscribe(handler.__name__, queue="providers", cb=handler)
        await self.client.flush()

    async def call(self, name: str, body: bytes) -> Any:
        return (await self.client.request(name, body, timeout=10)).data

    async def call_typed(self, order: Any) -> Any:
        reply = await self.client.request("order", order.model_dump_json().encode(), timeout=10)
        return type(order).model_validate_json(reply.data)

    async def create_stream(self) -> None:
        await self.js.add_stream(name="log", subjects=["log.>"])

    async def replay(self) -> Any:
        async def messages() -> AsyncIterator[Any]:
            async for message in subscription.messages:
                yield message
                if message.metadata.num_pending == 0:
                    break
            await subscription.unsubscribe()

        subscription = await self.js.subscribe("log.>", ordered_consumer=True)
        return messages()

    async def create_queue(self) -> None:
        await self.js.add_stream(name="jobs", subjects=["jobs"], retention="workqueue")
        self.worker = await self.js.pull_subscribe("jobs", "workers")

    def push(self, job: Any) -> Any:
        return self.js.publish("jobs", json.dumps(job).encode())

    def send_job(self, job: Any) -> Any:
        return self.js.publish_async("jobs", json.dumps(job).encode())

    async def work(self, count: int, handle: Callable[[Any], object]) -> None:
        while count:
            for message in await self.worker.fetch(min(count, 100)):
                handle(json.loads(message.data))
                await message.ack()
                count -= 1
        await self.client.flush()

    async def create_bucket(self) -> Any:
        self.bucket = await self.js.create_key_value(bucket="config")
        return self.bucket

    async def keys(self) -> list[str]:
        from nats.js.errors import NoKeysError

        for _ in range(10):
            with contextlib.suppress(NoKeysError):  # A race in nats-py sometimes ends the list before its first key.
                return await self.bucket.keys()
        return []

    async def watch(self) -> Any:
        return (entry async for entry in await self.bucket.watchall() if entry)

    async def create_objects(self) -> None:
        self.objects = await self.js.create_object_store("files")
        self.put_object = self.objects.put

    async def get_object(self, name: str) -> Any:
        await self.objects.get(name, writeinto=(content := io.BytesIO()))  # Without a file, it takes quadratic time.
        return content.getvalue()


class Grpc:
    """The messages are plain bytes, which spares gRPC the cost of protobuf."""

    async def open(self) -> Any:
        import grpc

        channel = grpc.aio.insecure_channel(GRPC_ADDRESS, GRPC_OPTIONS)
        self.echo, self.items = channel.unary_unary("/Bench/Echo"), channel.unary_stream("/Bench/Items")
        return self

    async def serve(self) -> None:
        import grpc

        async def echo(body: bytes, _: Any) -> Any:
            return body

        async def items(wish: Any, _: Any) -> AsyncIterator[Any]:
            wish = json.loads(wish)
            item = noise(wish["size"])
            for _ in range(wish["count"]):
                yield item

        self.server = grpc_server(grpc.aio.server(options=GRPC_OPTIONS), echo, items)
        await self.server.start()

    def call(self, _: Any, body: bytes) -> Any:
        return self.echo(body)

    def call_stream(self, wish: Any) -> Any:
        return self.items(json.dumps(wish).encode())


def grpc_server(server: Any, echo: Any, items: Any) -> Any:
    import grpc

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo), "Items": grpc.unary_stream_rpc_method_handler(items)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("Bench", methods)])
    server.add_insecure_port(GRPC_ADDRESS)
    return server


LIBRARIES: dict[str, Any] = {"sinew": Sinew, "grpc": Grpc}


def application(system: str) -> Any:
    return LIBRARIES.get(system, Nats)().open()
