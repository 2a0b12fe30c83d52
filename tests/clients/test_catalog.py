"""A node that does not know the stored topics acknowledges nothing, and delivers all the same."""

import shutil

import pytest
from nats.js.errors import NoStreamResponseError

from mqtt_client import V3
from nodes import wait_until
from test_acknowledged import check, payloads, post, wait_until_saved

UNKNOWN = "sinew_store_topics_unknown"
NOBODY = "/ip4/127.0.0.1/tcp/1"


@pytest.mark.parametrize("has_store", [True, False])
async def test_a_new_node_waits_for_its_address_to_join(nodes, mqtt, jetstream, has_store):
    seed = nodes.node()
    if has_store:
        seed.sinew("stream", "create", "meters")
    seed.pause()
    new = nodes.node("--bootstrap", seed.ready["mesh"][0])

    device = mqtt(new, V3)
    device.subscribe("meters/1")
    device.paho.publish("meters/1", "held", qos=1)
    device.paho.publish("meters/1", "fired")
    assert device.payloads(2) == ["held", "fired"]
    assert post(new, "weather?timeout=300ms") == 504
    with pytest.raises(NoStreamResponseError):
        await (await jetstream(new)).publish("meters.2", b"refused")
    wait_until(lambda: b"has met nobody at" in check(new), "the check says why")

    seed.resume()
    assert post(new, "meters.1?timeout=25s", "last") == 200
    assert new.metric(UNKNOWN) == new.metric("sinew_not_stored_total") == 0
    if has_store:
        assert payloads(seed) == ["held", "fired", "last"]


def test_a_node_remembers_that_there_is_no_store(nodes):
    seed, other = nodes.mesh(2)
    wait_until_saved(other, "no_store")
    other.stop()
    seed.kill()

    other.start()
    assert post(other, "weather") == 200


def test_the_operator_can_say_that_there_is_no_store(nodes):
    assert post(nodes.node("--bootstrap", NOBODY, "--set", "store.expected=false"), "weather") == 200


def test_a_wiped_seed_waits_with_the_setting_that_the_check_names(nodes, mqtt):
    seed = nodes.node("--set", "store.replica=never")
    store = nodes.node("--bootstrap", seed.ready["mesh"][0])
    wait_until(lambda: seed.metric("sinew_peers") == 1, "they have met")
    store.sinew("stream", "create", "meters")
    wait_until(lambda: b"store.expected = true" in check(seed), "the check names the setting")

    store.stop()
    seed.stop()
    shutil.rmtree(seed.directory)
    seed.start("--set", "store.expected=true")
    device = mqtt(seed, V3)
    device.paho.publish("meters/1", "one", qos=1)
    assert post(seed, "weather?timeout=300ms") == 504
    assert device.answers.empty()

    store.start("--bootstrap", seed.ready["mesh"][0])
    device.answer()
    assert payloads(store) == ["one"]


def test_a_backup_that_awaits_recovery_counts_as_a_store(nodes, mqtt):
    old = nodes.node()
    old.sinew("stream", "create", "meters")
    old.sinew("store", "backup", nodes.home / "backup", "--data-dir", old.directory)
    old.kill()

    shutil.copytree(nodes.home / "backup/store", nodes.home / "node1/store")
    restored, other = nodes.mesh(2)
    devices = [mqtt(restored, V3), mqtt(other, V3)]
    for device in devices:
        device.paho.publish("meters/1", "early", qos=1)
    wait_until(lambda: b"finish a restore" in check(other), "the check says why")
    assert all(device.answers.empty() for device in devices)

    restored.sinew("store", "recover", "--force")
    for device in devices:
        device.answer()
    assert payloads(other) == ["early", "early"]
