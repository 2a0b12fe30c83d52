"""A node returns with copies of sessions and with wills that are out of date."""

import json
import select
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

from hosts import Host, bridged
from mqtt_client import V3
from nodes import HERE, PATIENCE, wait_until


def total(mesh, metric):
    return sum(node.metric(f"sinew_mqtt_{metric}") for node in mesh)


def leave_session(node, mqtt, id):
    client = mqtt(node, V3, id, clean=False)
    client.subscribe("cmd", 2)
    client.disconnect()


def texts(client):
    return [message.payload.decode() for message in client.received()]


def announce(node, mqtt, id, qos=1):
    client = mqtt(node, V3, id, will={"topic": f"status/{id}", "payload": "offline", "retain": True})
    client.publish(f"status/{id}", "online", qos, retain=True)
    return client


def history(node, id):
    rows = map(json.loads, node.sinew("stream", "export", "status").stdout.splitlines())
    return [row["payload"] for row in rows if row.get("topic") == f"status.{id}"]


def test_after_a_partition_copies_merge_and_ended_sessions_and_late_wills_stay_away(nodes, mqtt):
    with bridged():
        mesh = staying, cut = Host(nodes), Host(nodes)
        wait_until(lambda: all(node.metric("sinew_peers") == 1 for node in mesh), "the nodes have met")
        staying.sinew("stream", "create", "status", "--replicas", "1")
        for id in "late", "early", "ended", "renewed":
            leave_session(cut, mqtt, id)
        mqtt(cut).publish("cmd", "before", 2)
        old = announce(cut, mqtt, "moves")
        wait_until(lambda: staying.metric("sinew_mqtt_backup_sessions") == 5, "the sessions have a backup")

        cut.cut_off(staying)
        wait_until(lambda: staying.metric("sinew_mqtt_sessions_recovered_total") >= 5 and cut.metric("sinew_peers") == 0, "they are taken over")
        # With a will it would be made to announce itself again, which would hide a late "offline".
        new = mqtt(staying, V3, "moves")
        new.publish("status/moves", "online", retain=True)
        old.crash()
        announce(cut, mqtt, "dies", qos=0).crash()
        for node in mesh:
            mqtt(node).publish("cmd", "open", 2)
        early = mqtt(staying, V3, "early", clean=False)
        assert texts(early) == ["before", "open"]
        for id in "ended", "renewed":
            mqtt(staying, V3, id).disconnect()
        leave_session(staying, mqtt, "renewed")

        cut.heal(staying)
        wait_until(lambda: total(mesh, "sessions_merged_total") >= 2 and total(mesh, "offline_sessions") == 2, "no copies are left")
        assert early.payloads(1) + texts(early) == ["open"]
        late = mqtt(staying, V3, "late", clean=False)
        assert late.payloads(3) + texts(late) == ["before", "open", "open"]
        assert texts(mqtt(cut, V3, "renewed", clean=False)) == []
        assert not mqtt(cut, V3, "ended", clean=False).session_present

        wait_until(lambda: history(staying, "dies") == ["online", "offline"], "the will of the absent client is stored")
        wait_until(lambda: cut.metric("sinew_mqtt_wills_discarded_total") >= 1, "the other will is discarded")
        new.subscribe("status/moves")
        assert (texts(new), history(staying, "moves")[-1]) == (["online"], "online")


def test_an_end_outlasts_the_restart_of_the_node_that_knows_it(nodes, mqtt):
    staying, returning = nodes.mesh(2)
    leave_session(returning, mqtt, "device")
    file = returning.directory / "mqtt-sessions"
    wait_until(lambda: file.exists() and b"cmd" in file.read_bytes(), "the session is saved")
    image = shutil.copy(file, nodes.home)
    returning.stop()

    mqtt(staying, V3, "device").disconnect()
    staying.stop()
    staying.start()
    shutil.copy(image, file)
    returning.start("--bootstrap", staying.ready["mesh"][0])
    wait_until(lambda: returning.metric("sinew_mqtt_sessions_recovered_total") == 1, "the old copy is loaded")
    wait_until(lambda: returning.metric("sinew_mqtt_offline_sessions") == 0, "the old copy has ended")
    assert not mqtt(returning, V3, "device", clean=False).session_present


def test_a_drain_stores_all_wills_on_a_shared_topic_once(nodes, mqtt):
    node = nodes.node()
    node.sinew("stream", "create", "status")
    for number in range(20):
        mqtt(node, will={"topic": "status/all", "payload": number})
    node.stop()
    node.start()
    assert sorted(map(int, history(node, "all"))) == list(range(20))


def test_a_file_with_notes_opens_and_its_messages_merge(nodes, mqtt):
    staying, returning = nodes.node(), nodes.node()
    returning.stop()
    leave_session(staying, mqtt, "device")
    mqtt(staying).publish("cmd", "new", 2)
    shutil.copy(HERE / "data/mqtt-sessions-notes", returning.directory / "mqtt-sessions")
    returning.start("--bootstrap", staying.ready["mesh"][0])
    wait_until(lambda: total([staying, returning], "sessions_merged_total") >= 1, "the copies have merged")
    assert sorted(texts(mqtt(staying, V3, "device", clean=False))) == ["new", "saved"]


def test_a_client_that_connects_before_its_node_is_back_gets_its_subscriptions_and_messages(nodes, mqtt):
    staying, returning = nodes.node(), nodes.node()
    for id in "resumes", "cleans":
        leave_session(returning, mqtt, id)
    mqtt(returning).publish("cmd", "saved", 2)
    returning.stop()

    resumes = mqtt(staying, V3, "resumes", clean=False)
    cleans = mqtt(staying, id="cleans", SessionExpiryInterval=600)
    returning.start("--bootstrap", staying.ready["mesh"][0])
    assert not resumes.session_present and resumes.payloads(1) == ["saved"]

    wait_until(lambda: returning.metric("sinew_mqtt_offline_sessions") == 0, "no copies are left")
    mqtt(staying).publish("cmd", "new", 2)
    assert (texts(resumes), texts(cleans)) == (["new"], [])


def test_a_returning_copy_does_not_bring_a_bridge_its_own_messages(nodes, mqtt):
    staying, returning = nodes.node(), nodes.node()
    options = {"id": "bridge", "clean": False, "SessionExpiryInterval": 600}
    first = mqtt(returning, **options)
    first.subscribe("site", 1, noLocal=True)
    first.disconnect()
    returning.stop()

    bridge = mqtt(staying, **options)
    with ThreadPoolExecutor() as pool:
        starting = pool.submit(returning.start, "--bootstrap", staying.ready["mesh"][0])
        merged = pool.submit(wait_until, lambda: staying.metric("sinew_mqtt_sessions_merged_total"), "the copies have merged")
        while not merged.done():
            bridge.publish("site", "own")
        starting.result()
        merged.result()

    mqtt(staying).publish("site", "other")
    assert texts(bridge) == ["other"]


def test_an_attempt_that_its_client_gives_up_leaves_no_will_and_keeps_the_session(nodes, mqtt):
    staying, paused = nodes.mesh(2)
    watcher = mqtt(staying)
    watcher.subscribe("w")
    leave_session(paused, mqtt, "d")
    wait_until(lambda: staying.metric("sinew_mqtt_backup_sessions") == 1, "the session has a backup")
    paused.pause()

    with socket.create_connection(("127.0.0.1", staying.port("mqtt")), PATIENCE) as attempt:
        attempt.sendall(b"\x10\x13\0\x04MQTT\x04\x04\0\0\0\x01d\0\x01w\0\x01x")
        wait_until(lambda: staying.metric('sinew_protocol_clients{protocol="mqtt"}') == 2, "the attempt waits")
        attempt.shutdown(socket.SHUT_WR)
        # If this test has stalled, the other node counts as failed, and the attempt has succeeded in time.
        is_answered = bool(select.select([attempt], [], [], 0)[0])
        paused.resume()
        assert is_answered or attempt.recv(4) != b"\x20\x02\x01\0"

    assert mqtt(staying, V3, "d", clean=False).session_present
    assert is_answered or texts(watcher) == []
