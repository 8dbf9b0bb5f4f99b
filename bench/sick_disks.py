#!/usr/bin/env python3
"""Measures how a group of two replicas copes with a frozen filesystem, and with saturated machines. Needs root.

Each node has an ext4 filesystem of its own, on a loop device. A client uploads small and large files through the node
that is not frozen, and in the end reads each confirmed file from both replicas.
"""

import argparse
import http.client
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from recovery import KIB, REST_S, Cluster, cell, wait_for

DISK_SIZE = "4G"
FILE_SIZES = [256, 300 * KIB]
# Time for which a client waits for a reply.
TIMEOUT_S = 5
# Time for which a filesystem stays frozen after uploads have resumed.
FROZEN_S = 5
WRITERS_PER_DISK = 4
SPINNERS_PER_CORE = 4
WRITER = """
import os, sys
file, block = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), os.urandom(1 << 20)
while True:
    for number in range(128):
        os.pwrite(file, block, number << 20)
    os.fsync(file)
"""


class ClusterOnDisks(Cluster):
    """A cluster with the files that it has confirmed."""

    def __init__(self, programs: Path, directory: Path, stack: ExitStack) -> None:
        self.disks: list[Path] = []
        self.confirmed: dict[str, bytes] = {}
        stack.callback(self.unmount)
        super().__init__(programs, directory, 2, stack)
        stack.callback(self.thaw)

    def run(self, program: str, name: str, options: list[str], settings: dict[str, str]) -> None:
        if program == "filegrid":
            disk, image = self.directory / f"disk-{name}", self.directory / f"image-{name}"
            disk.mkdir()
            subprocess.run(["mkfs.ext4", "-q", image, DISK_SIZE], check=True, capture_output=True)
            subprocess.run(["mount", "-o", "loop", image, disk], check=True)
            self.disks.append(disk)
            (disk / "data").mkdir(0o700)
            (self.directory / "cluster" / name / "data").symlink_to(disk / "data")
        super().run(program, name, options, settings)

    def thaw(self) -> None:
        for disk in self.disks:
            subprocess.run(["fsfreeze", "--unfreeze", disk], check=False, capture_output=True)

    def unmount(self) -> None:
        for disk in self.disks:
            subprocess.run(["umount", disk], check=False)

    def request(self, node: int, method: str, path: str, body: bytes | None = None) -> bytes | None:
        """Returns the body of a successful reply."""
        connection = http.client.HTTPConnection("127.0.0.1", 8000 + node, timeout=TIMEOUT_S)
        with closing(connection), suppress(OSError, http.client.HTTPException):
            connection.request(method, f"/dav{path}", body, {"Authorization": f"Bearer {self.token}"})
            response = connection.getresponse()
            return response.read() if response.status < 300 else None
        return None

    def store_files(self, node: int) -> bool:
        """Uploads a file of each size."""
        for size in FILE_SIZES:
            path, content = f"/{os.urandom(8).hex()}", os.urandom(size)
            if self.request(node, "PUT", path, content) is None:
                return False
            self.confirmed[path] = content
        return True

    def primary(self) -> int:
        return self.names.index(self.group()["primary"])

    def count_wrong_files(self) -> int:
        """Reads all confirmed files from each replica."""
        return self.count_wrong_files_on(0) + self.count_wrong_files_on(1)

    def count_wrong_files_on(self, node: int) -> int:
        self.nodes[1 - node].stop(signal.SIGTERM)
        wait_for(lambda: self.store_files(node))
        count = sum(self.request(node, "GET", path) != content for path, content in self.confirmed.items())
        self.nodes[1 - node].start()
        wait_for(lambda: self.is_whole(None))
        return count


def longest_wait(cluster: ClusterOnDisks, node: int, is_over: threading.Event) -> float:
    """Uploads until an event, and returns the longest time between two rounds that have succeeded."""
    longest_s, last = 0.0, time.monotonic()
    while not is_over.wait(0.2):
        if cluster.store_files(node):
            longest_s, last = max(longest_s, time.monotonic() - last), time.monotonic()
    return max(longest_s, time.monotonic() - last)


def freeze_primary(cluster: ClusterOnDisks) -> float:
    """Returns the time until uploads of both sizes succeed again."""
    time.sleep(REST_S)
    primary = cluster.primary()
    wait_for(lambda: cluster.store_files(1 - primary))
    subprocess.run(["fsfreeze", "--freeze", cluster.disks[primary]], check=True)
    begun = time.monotonic()
    wait_for(lambda: cluster.store_files(1 - primary))
    resumed_s = time.monotonic() - begun
    while time.monotonic() < begun + resumed_s + FROZEN_S:
        cluster.store_files(1 - primary)
    cluster.thaw()
    wait_for(lambda: cluster.is_whole(None))
    return resumed_s


def saturate(cluster: ClusterOnDisks, seconds: float) -> str:
    """Keeps all disks and cores busy, and describes what has happened to the group."""
    commands = [["-c", "while True: pass"]] * (SPINNERS_PER_CORE * len(os.sched_getaffinity(0)))
    commands += [["-c", WRITER, f"{disk}/load-{n}"] for disk in cluster.disks for n in range(WRITERS_PER_DISK)]
    is_over, before, count = threading.Event(), cluster.group(), len(cluster.confirmed)

    def count_losses() -> int:
        log = (cluster.nodes[0].directory / "log").read_text()
        return log.count(f'one copy less group="{cluster.names[0]}"')

    losses_before = count_losses()
    with ExitStack() as stack:
        for command in commands:
            process = stack.enter_context(subprocess.Popen([sys.executable, *command]))
            stack.callback(process.kill)
        timer = threading.Timer(seconds, is_over.set)
        timer.daemon = True
        timer.start()
        wait_s = longest_wait(cluster, 1, is_over)
    wait_for(lambda: cluster.is_whole(None))
    after = cluster.group()
    primary = "is the same" if after["epoch"] == before["epoch"] else "HAS CHANGED"
    losses = count_losses() - losses_before
    uploads = f"{len(cluster.confirmed) - count} uploads, longest wait {wait_s:.1f} s"
    return f"the primary {primary}, {losses} losses of its backup, {uploads}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with filegrid, filegrid-meta and filegridctl")
    parser.add_argument("--rounds", type=int, default=5, help="number of freezes")
    parser.add_argument("--saturation-s", type=float, default=600)
    options = parser.parse_args()
    if os.environ.get("SICK_DISKS_NAMESPACE") != str(os.getpid()):
        os.environ["SICK_DISKS_NAMESPACE"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="filegrid-sick-disks-") as directory, ExitStack() as stack:
        cluster = ClusterOnDisks(options.programs.resolve(), Path(directory), stack)
        if options.saturation_s:
            outcome = saturate(cluster, options.saturation_s)
            print(f"After {options.saturation_s:.0f} s of saturation {outcome}.", flush=True)
        if times := [freeze_primary(cluster) for _ in range(options.rounds)]:
            print(f"Uploads resume {cell(times)} s after a freeze.", flush=True)
        print(f"{cluster.count_wrong_files()} reads of {len(cluster.confirmed)} confirmed files are wrong.")


if __name__ == "__main__":
    main()
