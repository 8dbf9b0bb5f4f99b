#!/usr/bin/python3
"""Runs a command while a directory is an empty ext4 filesystem on a slow disk. Needs root and python3-fusepy.

The disk is a loop device on a FUSE file in memory. It serves one request at a time, and delays flushes and reads.
"""

import argparse
import importlib
import mmap
import multiprocessing
import os
import stat
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path


@dataclass
class SlowFile:
    """FUSE operations for a mount point that is one file."""

    memory: mmap.mmap
    read_s: float
    flush_s: float
    use_ns = True

    def __call__(self, operation: str, _path: str, *arguments: object) -> object:
        return getattr(self, operation)(*arguments)

    def getattr(self, _handle: int | None) -> dict[str, int]:
        return {"st_mode": stat.S_IFREG, "st_size": len(self.memory)}

    def read(self, length: int, position: int, _handle: int) -> bytes:
        time.sleep(self.read_s)
        return self.memory[position : position + length]

    def write(self, content: bytes, position: int, _handle: int) -> int:
        self.memory[position : position + len(content)] = content
        return len(content)

    def fsync(self, *_arguments: int) -> None:
        time.sleep(self.flush_s)


def mount(stack: ExitStack, options: argparse.Namespace) -> None:
    """Mounts the disk until the stack ends."""
    fuse = importlib.import_module("fusepy").FUSE
    options.directory.mkdir(parents=True, exist_ok=True)
    image = stack.enter_context(tempfile.NamedTemporaryFile(dir=options.directory.parent))  # noqa: SIM115
    flags = dict.fromkeys(["foreground", "nothreads", "direct_io", "big_writes"], True)

    def serve() -> None:
        # Allocating pages during the measurement would cost more CPU than all other work of the disk.
        memory = mmap.mmap(-1, options.gib << 30, mmap.MAP_PRIVATE | mmap.MAP_POPULATE)
        file = SlowFile(memory, options.read_ms / 1000, options.flush_ms / 1000)
        # After Ctrl-C the filesystem still needs its disk to unmount.
        os.setsid()
        fuse(file, image.name, nonempty=True, **flags)

    server = multiprocessing.get_context("fork").Process(target=serve)
    server.start()
    while os.path.samestat(os.fstat(image.fileno()), Path(image.name).stat()):
        if not server.is_alive():
            sys.exit("cannot mount a FUSE file; run this as root")
        time.sleep(0.05)
    stack.callback(subprocess.run, ["umount", "--lazy", image.name], check=True)
    # A lazy initialisation would write during the measurement.
    subprocess.run(["mkfs.ext4", "-qE", "lazy_itable_init=0,nodiscard", image.name], check=True)
    subprocess.run(["mount", "-o", "loop", image.name, options.directory], check=True)
    stack.callback(subprocess.run, ["umount", "--lazy", options.directory], check=True)


def main() -> int:
    """Returns the exit status of the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--flush-ms", type=float, default=5, help="delay of a flush (default: 5)")
    parser.add_argument("--read-ms", type=float, default=1, help="delay of a read (default: 1)")
    parser.add_argument("--gib", type=int, default=6, help="size of the disk, taken from memory (default: 6)")
    parser.add_argument("directory", type=Path, help="mount point")
    parser.add_argument("program")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    with ExitStack() as stack:
        mount(stack, options)
        return subprocess.run([options.program, *options.arguments], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
