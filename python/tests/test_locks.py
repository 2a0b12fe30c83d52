import asyncio
import pathlib
import signal
from collections.abc import Callable
from subprocess import Popen

import pytest
from conftest import PATIENCE, pause, program, wait_until

import sinew
from sinew.blocking import Client

Start = Callable[..., Popen[str]]
LOCK = ["-m", "sinew", "lock", "a"]


async def test_holders_take_turns_with_rising_fences(client: sinew.Client) -> None:
    fences = []

    async def hold() -> None:
        async with client.lock("a") as lock:
            fences.append(lock.fence)
            await asyncio.sleep(0.02)
            assert fences[-1] == lock.fence

    await asyncio.gather(*(hold() for _ in range(5)))
    assert fences == sorted(set(fences))


def test_a_lock_renews_itself_until_its_client_closes(sinew_client: Client) -> None:
    with sinew.blocking.connect() as holder:
        fence = holder.lock("a", ttl=12).fence
        wait_until(lambda: sinew_client.bucket("locks").get("a").revision > fence)
        with pytest.raises(sinew.TimedOut, match="somebody else"):
            sinew_client.lock("a", timeout=0)
    assert sinew_client.lock("a", timeout=0).fence > fence


def test_a_holder_learns_of_a_loss_and_leaves_the_next_one_alone(sinew_client: Client) -> None:
    with pytest.raises(sinew.LockLost), sinew_client.lock("a") as first:
        sinew_client.bucket("locks").delete("a")
        second = sinew_client.lock("a")
        assert "deleted" in first.lost() and not first.held
    assert second.held and sinew_client.bucket("locks").get("a")


def test_a_holder_without_answers_gives_up(start: Start, tmp_path: pathlib.Path) -> None:
    url = f"unix://{tmp_path}/s"
    node = start(*program(f"sinew.blocking.embedded(data_dir='state', listen='{url}').wait_closed()"))
    with sinew.blocking.connect(url, wait=True) as client:
        lock = client.lock("a", ttl=2)
        pause(node)
        assert "renewed" in lock.lost()

        node.send_signal(signal.SIGCONT)
        assert client.lock("a").fence > lock.fence and not lock.held


def test_the_command_passes_on_the_fence_and_the_exit_code(sinew_client: Client, start: Start) -> None:
    with sinew_client.lock("a") as lock:
        assert start(*LOCK, "--wait=0", "--", "true").wait(PATIENCE) == 3
        waiting = start(*LOCK, "--", "sh", "-c", "echo $SINEW_LOCK_FENCE; exit 42")

    assert int(waiting.stdout.readline()) > lock.fence
    assert waiting.wait(PATIENCE) == 42
    assert sinew_client.bucket("locks").get("a") is None


@pytest.mark.parametrize(("ending", "code"), [("loss", 1), ("SIGTERM", 143), ("SIGKILL", -9)])
def test_the_command_and_its_children_end_with_the_lock(
    sinew_client: Client, start: Start, ending: str, code: int
) -> None:
    holder = start(*LOCK, "--ttl=12s", "--", "sh", "-c", "(trap '' TERM; echo running; sleep 600); true")
    assert holder.stdout.readline() == "running\n"
    if ending == "loss":
        sinew_client.bucket("locks").delete("a")
    else:
        holder.send_signal(getattr(signal, ending))

    # The pipes close only when `sleep` has ended too.
    holder.communicate(timeout=PATIENCE)
    assert holder.returncode == code


def test_a_program_behind_a_script_may_finish_after_sigterm(sinew_client: Client, start: Start) -> None:
    holder = start(*LOCK, "--", "sh", "-c", "(trap '' TERM; echo running; sleep 6; echo finished); true")
    assert holder.stdout.readline() == "running\n"
    holder.terminate()
    assert holder.communicate(timeout=PATIENCE)[0] == "finished\n"
