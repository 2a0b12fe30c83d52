"""What an autoscaler sees of a pool of workers."""

import json

from nodes import sinew, wait_until


def test_the_load_of_a_procedure_from_zero_workers_to_a_backlog(nodes):
    near, far = nodes.mesh(2, listen=())

    def load():
        row = json.loads(sinew(near.home, "svc", "load", "render", "--stale", "--json", "--admin", near.ready["admin"]).stdout)
        return row["complete"] and [row[key] for key in ("running", "free", "waiting", "no_provider")]

    def metrics():
        names = ("running_calls", "free_slots", "waiting_calls", "no_provider_total")
        return [sum(node.metric(f'sinew_procedure_{name}{{procedure="render"}}') for node in (near, far)) for name in names]

    def realm(node):
        lines = node.admin("/metrics/realm").splitlines()
        names = ("running_calls", "free_slots", "waiting_calls", "no_provider_total")
        series = [f'sinew_realm_procedure_{name}{{procedure="render"' for name in names]
        return [sum(int(line.split()[-1]) for line in lines if line.startswith(start)) for start in series]

    def expect(*counts):
        wait_until(lambda: load() == metrics() == realm(near) == realm(far) == list(counts), f"the load is {counts}")

    expect(0, 0, 0, 0)
    assert near.sinew("call", "render", "x", check=False).returncode == 4
    expect(0, 0, 0, 1)

    with far.running("serve", "render", "--exec", "sleep 600", "--concurrency=1"):
        wait_until(lambda: near.sinew("svc", "get", "render", check=False).returncode == 0, "the worker is known")
        expect(0, 1, 0, 1)

        call = ("call", "render", "x", "--deadline=5m")
        with near.running(*call), near.running(*call), far.running(*call):
            expect(1, 0, 2, 1)
            assert "sinew_realm_missing_nodes 0\n" in near.admin("/metrics/realm")

            far.pause()
            page = near.admin("/metrics/realm")
            assert "sinew_realm_missing_nodes 1\n" in page and "sinew_realm_node_missing{name=" in page
