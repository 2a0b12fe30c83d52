"""What programs with embedded nodes are told when other peers are slow, stopped or missing."""

import signal
import threading

import pytest
from conftest import PATIENCE, pause, program, wait_until

import sinew

ROBOT = """
    with sinew.blocking.embedded(mesh=sys.argv[1]) as client:
        client.serve("robot.name", lambda _: sys.argv[2])
        print(client.node.id)
        sys.stdin.read()
"""


def start_robot(start, client, meeting_point, name, count):
    robot = start(*program(ROBOT), meeting_point, name)
    node = robot.stdout.readline().strip()

    # Unlike a lookup, the list asks no node, so nothing is cached.
    wait_until(lambda: [service.instances for service in client.services()] == [count])
    return robot, node


def test_a_lookup_names_the_silent_node_and_waits_for_it(start, meeting_point, caplog):
    with sinew.blocking.embedded(mesh=meeting_point) as client:
        client.serve("robot.name", lambda _: "here")
        robot, node = start_robot(start, client, meeting_point, "slow", 2)
        pause(robot)

        report = client.lookup_report("robot.name", timeout=0.2)
        assert (len(report.providers), report.missing, report.complete) == (1, [node], False)
        found = client.lookup("robot.name", timeout=0.2)
        assert (found, found.missing, found.complete) == (report.providers, [node], False)

        threading.Timer(1, robot.send_signal, [signal.SIGCONT]).start()
        report = client.lookup_report("robot.name", timeout=PATIENCE)
        assert (len(report.providers), report.missing, report.complete) == (2, [], True)
        assert client.lookup("robot.name", timeout=PATIENCE).complete
        wait_until(lambda: "the lookup may be incomplete" in caplog.text)


def test_a_list_of_services_names_a_lost_node(start, meeting_point):
    with sinew.blocking.embedded(mesh=meeting_point) as client:
        robot, node = start_robot(start, client, meeting_point, "lost", 1)
        wait_until(lambda: client.services_report() == sinew.ServicesReport(client.services(), [], True))

        pause(robot)
        wait_until(lambda: client.services_report() == sinew.ServicesReport([], [node], False))
        listed = client.services()
        assert (listed, listed.missing, listed.complete) == ([], [node], False)


def test_a_call_to_all_calls_the_others_at_once_and_a_slow_node_when_it_answers(start, meeting_point):
    with sinew.blocking.embedded(mesh=meeting_point) as client:
        client.serve("robot.name", lambda _: "here")
        robot, _ = start_robot(start, client, meeting_point, "slow", 2)
        pause(robot)

        answers = iter(client.gather("robot.name", result=str, timeout=PATIENCE))
        assert next(answers).result == "here"

        robot.send_signal(signal.SIGCONT)
        assert [answer.result for answer in answers] == ["slow"]


def test_a_node_that_was_declared_down_tells_its_subscribers(start, meeting_point):
    laptop = f"""
        with sinew.blocking.embedded(mesh="{meeting_point}") as client, client.subscribe("news") as news:
            client.settle(60)
            print("ready")
            print(type(next(iter(news.events()))).__name__, news.missed)
    """
    with sinew.blocking.embedded(mesh=meeting_point) as client:
        process = start(*program(laptop))
        assert process.stdout.readline() == "ready\n"
        pause(process)
        wait_until(lambda: client.node.peers == [])

        process.send_signal(signal.SIGCONT)
        assert process.stdout.readline() == "Resumed 1\n"


def test_a_script_that_cannot_reach_its_realm_starts_and_learns_what_was_lost(meeting_point):
    options = {"bootstrap": meeting_point, "connect_timeout": 0.5, "settings": {"store.expected": False}}
    with sinew.blocking.embedded(mesh="127.0.0.1:0", **options) as client:
        assert not client.publish_acked("news", "x").complete
        assert client.shutdown().discarded == 1


def test_a_certain_loss_is_reported_instead_of_the_silence_of_the_store(meeting_point: str) -> None:
    options = {"bootstrap": meeting_point, "connect_timeout": 0.5, "close_timeout": 0.5}
    client = sinew.blocking.embedded(mesh="127.0.0.1:0", settings={"store.expected": True}, **options)
    with pytest.raises(sinew.ConnectError, match="has not reached its realm"), client:
        client.publish("news", "x")


def test_a_retained_value_that_no_node_has_confirmed_counts_as_discarded(start, meeting_point):
    with sinew.blocking.embedded(mesh=meeting_point, settings={"drain_timeout": "1s"}) as client:
        robot, _ = start_robot(start, client, meeting_point, "frozen", 1)
        pause(robot)
        client.publish("status", "done", retain=True)

    assert client.shutdown().discarded == 1


def test_values_outlive_a_batch_of_scripts_that_end_together_after_the_oldest_has_crashed(start, meeting_point):
    script = """
        with sinew.blocking.embedded(mesh=sys.argv[1]) as client:
            print("started")
            while len(client.node.peers) < 18:
                time.sleep(0.05)
            print("met")
            sys.stdin.read()
            client.publish(f"done.{sys.argv[2]}", "yes", retain=True)
    """
    scripts = []
    for number in range(18):
        scripts.append(start(*program(script), meeting_point, str(number)))
        assert scripts[-1].stdout.readline() == "started\n"

    with sinew.blocking.embedded(mesh=meeting_point) as client:
        assert all(process.stdout.readline() == "met\n" for process in scripts)
        scripts.pop(0).kill()
        for process in scripts:
            process.stdin.close()
        assert all(process.wait(PATIENCE) == 0 for process in scripts)

        with client.retained("done.>") as view:
            wait_until(lambda: len(view) == len(scripts))


def test_a_killed_script_does_not_keep_the_store_from_being_created(start, meeting_point, tmp_path):
    with sinew.blocking.embedded(mesh=meeting_point, data_dir=tmp_path / "data") as client:
        robot, _ = start_robot(start, client, meeting_point, "killed", 1)
        robot.kill()
        robot.wait()

        settings = client.bucket("settings")
        settings.put("mode", "eco")
        assert settings.get("mode") is not None
