"""A stream with more consumers than one page of any listing holds."""

import asyncio

from jetstream_support import Connect, Mesh, cli, fill, request
from nats_support import curl


async def test_each_consumer_is_listed_once_and_found_by_its_name(mesh: Mesh, connect: Connect, jetstream: Connect, name: str) -> None:
    node = mesh[0]
    js = await jetstream(node)
    await fill(js, name)
    names = [f"c{number:04}" for number in range(1100)]
    for start in range(0, len(names), 100):
        await asyncio.gather(*(js.add_consumer(name, durable_name=one, filter_subject=f"{name}.{one}") for one in names[start : start + 100]))

    client = await connect(node)
    for offset in (0, 256, 512, 768, 1024, 256, 844, 1100, 3):
        page = await request(client, f"CONSUMER.LIST.{name}", {"offset": offset})
        assert (page["total"], [row["name"] for row in page["consumers"]]) == (len(names), names[offset : offset + 256])

    for query, expected, after in (("", names, None), ("?limit=1000", names[:1000], "c0999"), ("?limit=100&after=c0999", names[1000:], None)):
        page = curl(node, f"/streams/{name}/consumers{query}").json()
        assert ([row["name"] for row in page["consumers"]], page["next"]) == (expected, after)

    await js.publish(f"{name}.c1098", b"web")
    await js.publish(f"{name}.c1099", b"sdk")
    assert curl(node, f"/take/{name}?consumer=c1098", "-XPOST").json()["seq"] == 1
    assert [row["seq"] for row in await cli(node, "sub", f"{name}.c1099", "--consumer", "c1099", "--count", "1")] == [2]
