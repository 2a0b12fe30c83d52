"""A short script imports little, and what is imported later behaves as if it had always been there."""

import inspect
import pickle
import typing
from typing import Any

import pytest
from conftest import output

import sinew

HEAVY = ["asyncio", "dataclasses", "datetime", "decimal", "inspect", "logging", "socket", "sinew.records"]


def run(start: Any, text: str) -> str:
    """Unlike `conftest.program`, it imports nothing for the program."""
    return output(start("-c", inspect.cleandoc(text)))


def test_a_blocking_script_imports_neither_asyncio_nor_the_records(
    hub: sinew.blocking.Client, start: Any, meeting_point: str
) -> None:
    hub.serve("echo", lambda body: body)
    script = f"""
        import sys
        before = set(sys.modules)

        def heavy(*more):
            return sorted({{*{HEAVY}, *more}} & set(sys.modules) - before)

        import sinew
        print(heavy("json"))

        with sinew.blocking.embedded(mesh="{meeting_point}") as own, sinew.blocking.connect() as client:
            messages = iter(own.subscribe("a"))
            own.publish("a", b"bytes", headers={{"b": "c"}})
            print(next(messages).headers, client.call("echo", b"call"), client.call("echo", "text", result=str))
            print(heavy("json"))

            own.publish("a", {{"celsius": 21.5}})
            print(next(messages).json())
        print(heavy())
    """
    assert run(start, script).splitlines() == ["[]", "{'b': 'c'} b'call' text", "[]", "{'celsius': 21.5}", "[]"]


def test_a_blocking_server_and_worker_do_not_import_asyncio(hub: sinew.blocking.Client, start: Any) -> None:
    hub.queue("jobs").push("job")
    script = """
        import sys, sinew
        with sinew.blocking.connect() as client:
            client.serve("echo", lambda body: body)
            client.queue("jobs").run(lambda job: print(client.call("echo", job.text)), max_jobs=1)
        print("asyncio" in sys.modules)
    """
    assert run(start, script) == "b'job'\nFalse\n"


@pytest.mark.parametrize("module", ["sinew", "sinew.blocking"])
def test_every_public_name_is_listed_before_its_first_use_and_can_be_imported(start: Any, module: str) -> None:
    script = f"""
        import {module}
        print(set({module}.__all__) - set(dir({module})), hasattr({module}, "Nothing"))

        from {module} import *
        print([name for name in {module}.__all__ if globals()[name] is not getattr({module}, name)])
    """
    assert run(start, script) == "set() False\n[]\n"


def test_the_public_modules_are_attributes_of_the_package(start: Any) -> None:
    script = "import sinew; print(sinew.options.Cache is sinew.Cache, sinew.records.Found, sinew.errors.Error)"
    assert run(start, script) == "True <class 'sinew.records.Found'> <class 'sinew.errors.Error'>\n"


def test_a_fork_waits_for_an_import_in_another_thread(start: Any) -> None:
    script = """
        import os, sys, threading, time, sinew

        class Slow:
            def find_spec(self, name, *_):
                if name == "sinew.records":
                    importing.set()
                    time.sleep(0.2)

        importing = threading.Event()
        sys.meta_path.insert(0, Slow())
        threading.Thread(target=lambda: sinew.Answer).start()
        importing.wait()
        if not os.fork():
            os._exit("sinew.records" not in sys.modules or sinew.Answer is None)
        print(os.wait()[1])
    """
    assert run(start, script).splitlines()[-1] == "0"


def test_a_process_that_has_used_no_record_reads_pickles_of_this_release_and_of_0_1_5(start: Any) -> None:
    values = [sinew.Settled(1, 0), sinew.Cache(5), sinew.Answer("node", "provider", None, b"result")]
    pickled = pickle.dumps(values, protocol=0)
    released = pickled.replace(b"sinew.records\nAnswer", b"sinew._client\nAnswer")
    assert released != pickled

    for data in (released, pickled):
        assert run(start, f"import pickle; print(pickle.loads({data!r}))") == f"{values}\n"


def test_the_pickle_of_an_attempt_finds_its_class_where_0_2_0_had_it() -> None:
    assert pickle.loads(b"csinew._runner\nAttempt\n.") is sinew.Attempt


@pytest.mark.parametrize("module", [sinew, sinew.blocking])
def test_all_annotations_can_be_evaluated(module: Any) -> None:
    """`serve` does that with a handler, which may be a method of a client."""
    public = [getattr(module, name) for name in module.__all__]
    methods = [method for kind in filter(inspect.isclass, public) for _, method in inspect.getmembers(kind)]
    functions = [one for one in filter(inspect.isfunction, public + methods) if not one.__name__.startswith("_")]

    hints = {function.__qualname__: typing.get_type_hints(function) for function in functions}
    assert hints["Client.services"]["return"] is sinew.Services


def test_the_node_knows_which_options_are_its_own() -> None:
    options = sinew.options
    assert sinew._node.OWN_OPTIONS == options.NodeOptions.__optional_keys__ - options.ClientOptions.__optional_keys__


def test_a_warning_of_the_sdk_reaches_stderr_without_logging(start: Any, tmp_path: Any) -> None:
    waits = f"import sinew; sinew.blocking.connect('unix://{tmp_path}/nothing', wait=True)"
    assert "nothing" in start("-c", waits).stderr.readline()


def test_a_warning_at_exit_reaches_a_log_file_that_was_set_up_after_the_import(start: Any, tmp_path: Any) -> None:
    script = """
        import sinew
        import logging

        logging.basicConfig(filename="log", filemode="w")
        with sinew.blocking.embedded() as host:
            client = sinew.blocking.connect(host.node.url)

        # Stands for a loss of messages, which only the exit reveals.
        class Offer:
            def _abandon(self):
                logging.getLogger("sinew").warning("last words")

        client._inner._session.offers.add(Offer())
    """
    assert run(start, script) == ""
    assert "last words" in (tmp_path / "log").read_text()
