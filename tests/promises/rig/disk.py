"""A small disk for each node. It is in memory, so that other programs' writes do not stall it."""

import fcntl
import os
import pathlib
import shutil
import struct

from suite.process import Failed, Run

from . import shell

SIZE = 256 << 20
# A node takes less than a quarter of the size for full.
LEFT_WHEN_FULL = 40 << 20
EXT4_IOC_SHUTDOWN = 0x8004587D
WITHOUT_FLUSH = 2
LOOP_DEVICE_MAJOR = 7


def mount_memory(run: Run, path: pathlib.Path, size: int = SIZE) -> None:
    path.mkdir(parents=True)
    shell("mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "tmpfs", path)
    run.stack.callback(shell, "umount", "--lazy", path)


class Disk:
    """Only an image can lose its power, but it takes one of the machine's loop devices."""

    def __init__(self, run: Run, name: str, on_image: bool) -> None:
        self.path: pathlib.Path = run.scratch / "disks" / name
        self.image = run.scratch / "images" / name / "ext4"
        mount_memory(run, self.image.parent if on_image else self.path)

        if on_image:
            self.path.mkdir(parents=True)
            shell("truncate", "-s", SIZE, self.image)
            shell("mkfs.ext4", "-q", "-b", 4096, "-m", 0, self.image)
            shell("mount", "-o", "loop", self.image, self.path)
            run.stack.callback(shell, "umount", "--lazy", self.path)

    def fill(self) -> None:
        shell("fallocate", "-l", shutil.disk_usage(self.path).free - LEFT_WHEN_FULL, self.path / "filler")

    def free(self) -> None:
        (self.path / "filler").unlink(missing_ok=True)

    def cut_power(self) -> None:
        """Drops all unsynced writes. The node must be dead, or it could see an fsync succeed on the dead file system."""
        descriptor = os.open(self.path, os.O_RDONLY)
        try:
            if not self.path.is_mount() or os.major(os.fstat(descriptor).st_dev) != LOOP_DEVICE_MAJOR:
                raise Failed(f"{self.path} is not the checker's own image")
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(descriptor)

        shell("umount", self.path)
        shell("mount", "-o", "loop", self.image, self.path)
