"""`sinew queue work` and the processes of its jobs."""

from nodes import PATIENCE, Nodes


def test_a_background_process_outlives_its_worker(nodes: Nodes) -> None:
    node = nodes.node()
    node.sinew("queue", "push", "jobs", "a")
    job = "(while kill -0 $PPID 2>/dev/null; do sleep 0.1; done; echo late >&2; echo alive) &"

    with node.running("queue", "work", "jobs", "--count=1", "--exec", job) as worker:
        assert worker.wait(PATIENCE) == 0
        out, err = worker.communicate(timeout=PATIENCE)

    assert out == b"alive\n"
    assert err.endswith(b"late\n")
