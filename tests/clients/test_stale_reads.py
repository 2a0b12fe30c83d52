"""Without a leader, a read fails, unless its caller accepts stale data. Then it says that it may be old."""

import json
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from nats.errors import TimeoutError as NoAnswer
from nats.js.errors import ServiceUnavailableError

from nodes import PATIENCE, wait_until
from store_support import wait_for_voters

COMMANDS = ["kv ls", "kv ls config", "kv history config/mode", "stream ls", "stream info config", "stream export config"]
DESCRIPTIONS = ["/streams", "/streams/config"]
PAGES = ["/streams/config/messages?", "/kv/config?", "/kv/config/mode?history&"]
UNAVAILABLE = 503


def get(node, path, **headers):
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return direct.open(urllib.request.Request(node.url("http") + path, headers=headers), timeout=PATIENCE)


def warnings(node):
    """How often each command and each page says that it may be old."""

    def of_command(line):
        done = node.sinew(*line.split(), "--quiet", "--stale")
        assert done.stdout
        return done.stderr.count(b"stale:")

    def of_page(path):
        with get(node, path) as response:
            assert json.load(response).get("stale", False) == ("Sinew-Stale" in response.headers)
            return len(response.headers.get_all("Sinew-Stale", []))

    with ThreadPoolExecutor(len(COMMANDS)) as pool:
        return {*pool.map(of_command, COMMANDS), *pool.map(of_page, DESCRIPTIONS + [f"{page}stale" for page in PAGES])}


def pause_all(nodes):
    for node in nodes:
        node.pause()


def resume_all(nodes):
    for node in nodes:
        node.resume()


@pytest.fixture
def replicas(nodes):
    mesh = nodes.mesh(3)
    mesh[0].sinew("kv", "put", "config/mode", "old", "--timeout=20s")
    mesh[0].sinew("store", "want", 3)
    wait_for_voters(*mesh)
    return mesh


def test_reads_warn_while_no_leader_confirms_them(replicas):
    alone, *others = replicas
    with get(alone, "/watch/config/**", Accept="text/event-stream") as events:
        pause_all(others)
        assert warnings(alone) == {1}
        assert b"event: stale\n" in events
        with get(alone, "/watch/config/**?count=1") as lines:
            assert (lines.headers["Sinew-Stale"], json.load(lines)["value"]) == ("true", "old")

        resume_all(others)
        assert b"event: resumed\n" in events
    wait_until(lambda: warnings(alone) == {0}, "nothing warns")


def test_reads_that_end_fail_without_a_leader(replicas, tmp_path):
    alone, *others = replicas
    pause_all(others)

    def of_command(line):
        done = alone.sinew(*line.split(), "--timeout=3s", check=False)
        return done.returncode, done.stdout, b"--stale" in done.stderr

    def of_page(path):
        with pytest.raises(urllib.error.HTTPError) as refused:
            get(alone, path)
        with refused.value as response:
            return response.status

    with ThreadPoolExecutor(16) as pool:
        pages = pool.map(of_page, [*PAGES, "/sub/$kv.config.mode?from=first&follow=false"])
        assert set(pool.map(of_command, [*COMMANDS, "sub $kv.config.> --from first --no-follow"])) == {(5, b"", True)}
        assert set(pages) == {UNAVAILABLE}

    backup = alone.sinew("store", "backup", tmp_path / "backup", "--data-dir", alone.directory, "--json", check=False)
    assert (backup.returncode, json.loads(backup.stdout)["stale"]) == (3, True)


async def test_only_a_leader_says_that_a_stream_is_missing(replicas, connect):
    alone, *others = replicas
    js = (await connect(alone)).jetstream(timeout=1)
    bucket = await (await connect(alone)).jetstream(timeout=PATIENCE).key_value("config")
    assert await bucket.keys() == ["mode"]

    pause_all(others)
    assert b"unavailable" in alone.sinew("stream", "info", "orders", "--timeout=2s", check=False).stderr
    for asked in (js.stream_info("orders"), js.streams_info(), js.get_msg("KV_config", 1, direct=True)):
        with pytest.raises((NoAnswer, ServiceUnavailableError)):
            await asked
    with pytest.raises(urllib.error.HTTPError) as refused:
        get(alone, "/streams/orders")
    with refused.value as response:
        assert response.status == UNAVAILABLE


def test_the_first_use_of_a_bucket_waits_for_the_leader(replicas):
    alone, *others = replicas
    pause_all(others)
    with alone.running("kv", "put", "new/key", "1", "--timeout=60s") as put:
        # By the end of these, the put has asked the replica too.
        for _ in range(2):
            assert b"stale:" in alone.sinew("stream", "ls", "--stale").stderr
        resume_all(others)
        assert put.wait(PATIENCE) == 0, put.stderr.read()
