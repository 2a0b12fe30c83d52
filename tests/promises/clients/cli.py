"""`sinew pub --level acked`, with a process for each message."""

from . import DEADLINE_SECS, Publisher


class Command(Publisher):
    def pause(self) -> float:
        # A process and its handshake cost as much as many messages.
        return 2 * super().pause()

    def work(self) -> None:
        for write in self.writes():
            done = self.host.sinew("pub", self.topic, write.payload, "--level=acked", f"--timeout={DEADLINE_SECS}s")
            if done.returncode == 0:
                self.answer(write, "acknowledged")
            else:
                self.note(f"exit code {done.returncode}: {done.stdout}{done.stderr}")


CLIENT = Command
