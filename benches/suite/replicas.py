"""Nodes with a network namespace and a disk each, for `benches/store-faults`."""

import contextlib
import fcntl
import json
import os
import pathlib
import struct
import subprocess
import time

from .process import Failed, Process, wait_until

PATIENCE = 90
EXT4_IOC_SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, 2
LOOP_DEVICE_MAJOR = 7


def sh(*command):
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True)
    if done.returncode != 0:
        raise Failed(f"{' '.join(done.args)}: {done.stderr.strip()}")


class Node:
    def __init__(self, group, number, on_image):
        self.group, self.name, self.ip = group, f"n{number}", f"10.77.0.{number}"
        self.url = f"quic://{self.ip}:4400"
        self.disk = group.run.scratch / self.name
        self.files = self.disk / "data/store/0"
        self.disk.mkdir()
        self.process, self.environment = None, []
        self.connect()
        if on_image:
            sh("truncate", "-s", "512M", f"{self.disk}.img")
            sh("mkfs.ext4", "-q", "-m", "0", f"{self.disk}.img")
            self.mount()
            group.run.stack.callback(sh, "umount", self.disk)
        group.run.stack.callback(self.kill)

    def connect(self):
        holder = self.group.run.start(["unshare", "-n", "sh", "-c", "echo ready; exec sleep infinity"])
        holder.wait_for("ready")
        self.inside = ["nsenter", "-n", "-t", holder.child.pid]
        link = f"v{holder.child.pid}"
        sh("ip", "link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", holder.child.pid)
        sh("ip", "link", "set", link, "master", "replicas", "up")
        sh(*self.inside, "sh", "-ec", f"ip address add {self.ip}/24 dev eth0; ip link set eth0 up; ip link set lo up")

    def mount(self):
        sh("mount", "-o", "loop", f"{self.disk}.img", self.disk)

    def start(self):
        command = [*self.inside, "env", *self.environment, self.group.binary, "up", "--json", "--open", "--name", self.name]
        command += ["--data-dir", self.disk / "data", "--listen", self.url, "--listen", f"tls://{self.ip}:4400", "--set", "mesh.mdns=false"]
        command += ["--mesh", f"/ip4/{self.ip}/udp/4500/quic-v1"]
        command += [f"--bootstrap=/ip4/{other.ip}/udp/4500/quic-v1" for other in self.group.without(self)]
        self.process = Process(command, self.group.run.scratch)
        self.process.wait_for(r"^\{", PATIENCE)

    def kill(self):
        if self.process:
            self.process.child.kill()
            self.process.stop()

    def cut_power(self):
        """Drops all unsynced writes. `restore_power` must follow."""
        descriptor = os.open(self.disk, os.O_RDONLY)
        try:
            if not self.disk.is_mount() or os.major(os.fstat(descriptor).st_dev) != LOOP_DEVICE_MAJOR:
                raise Failed(f"{self.disk} is not the test's own image")
            # A process that went on could see its fsync succeed on the dead file system.
            self.kill()
            fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", WITHOUT_FLUSH))
        finally:
            os.close(descriptor)

    def restore_power(self):
        sh("umount", self.disk)
        self.mount()
        self.start()

    def drop_packets_from(self, others):
        sources = ", ".join(other.ip for other in others)
        chain = f"chain input {{ type filter hook input priority 0; ip saddr {{ {sources} }} drop; }}"
        sh(*self.inside, "nft", f"table ip faults {{ {chain}; }}")

    def heal(self):
        sh(*self.inside, "nft", "flush ruleset")

    @contextlib.contextmanager
    def fsync_fault(self, fault):
        """Injects a fault, in strace's notation, into the fsyncs of the log's writer thread."""
        threads = pathlib.Path(f"/proc/{self.process.child.pid}/task").iterdir()
        writer = next(thread.name for thread in threads if (thread / "comm").read_text().strip() == "store-writer")
        command = ["strace", "-p", writer, "-o", os.devnull, "-e", "trace=fdatasync", "-e", f"inject=fdatasync:{fault}"]
        tracer = Process(command, self.group.run.scratch)
        try:
            tracer.wait_for("attached")
            yield
        finally:
            tracer.stop()

    def sinew(self, *arguments):
        command = [self.group.binary, *arguments, "--server", self.url, "--json"]
        return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)

    def must(self, *arguments):
        done = self.sinew(*arguments)
        if done.returncode != 0:
            raise Failed(f"sinew {' '.join(arguments)} on {self.name}: {done.stderr.strip()}")
        return [json.loads(line) for line in done.stdout.splitlines()]

    def status(self):
        return json.loads(self.sinew("store").stdout or "{}")

    def publish(self):
        return self.sinew("pub", "probe.a", "x", "--level", "durable", "--timeout", "2s")


class Group:
    """Nodes that all have a replica, and a stream `probe`."""

    def __init__(self, run, binary, count, on_images):
        self.run, self.binary = run, binary
        sh("ip", "link", "add", "replicas", "address", "02:00:00:00:00:fe", "type", "bridge")
        run.stack.callback(sh, "ip", "link", "delete", "replicas")
        sh("ip", "address", "add", "10.77.0.254/24", "dev", "replicas")
        sh("ip", "link", "set", "replicas", "up")
        self.nodes = [Node(self, number + 1, on_images) for number in range(count)]
        for node in self.nodes:
            node.start()
        self.nodes[0].must("stream", "create", "probe", "--topics", "probe.>", "--keep", "30m", "--replicas", str(count), "--timeout", "30s")
        self.settle()

    def without(self, node):
        return [other for other in self.nodes if other is not node]

    def settle(self):
        """Waits until all replicas follow one leader and have caught up, and returns that leader."""
        def is_well(replica):
            return replica["up"] and not replica["full"] and replica["behind"] < 64 and replica["role"] in ("leader", "follower")

        def settled():
            time.sleep(0.2)
            statuses = [node.status() for node in self.nodes]
            self.status = statuses[0]
            same = all(status.get("leader") and status["leader"] == self.status["leader"] for status in statuses)
            return same and sum(map(is_well, self.status["replicas"])) == len(self.nodes)

        try:
            wait_until("all replicas", settled, PATIENCE)
        except Failed as failure:
            raise Failed(f"{failure}: {self.status}") from None
        return next(node for node in self.nodes if node.name == self.status["leader"])
