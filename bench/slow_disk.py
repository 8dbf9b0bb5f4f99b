#!/usr/bin/python3
"""Runs a command while a directory is an empty ext4 filesystem on a slow disk. Needs root and python3-fusepy.

The disk is a loop device on a FUSE file. It serves one request at a time, and delays each flush and each read.
"""

import argparse
import importlib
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

    descriptor: int
    read_s: float
    flush_s: float
    use_ns = True

    def __call__(self, operation: str, _path: str, *arguments: object) -> object:
        return getattr(self, operation)(*arguments)

    def getattr(self, _handle: int | None) -> dict[str, int]:
        return {"st_mode": stat.S_IFREG, "st_size": os.lseek(self.descriptor, 0, os.SEEK_END)}

    def read(self, length: int, position: int, _handle: int) -> bytes:
        time.sleep(self.read_s)
        return os.pread(self.descriptor, length, position)

    def write(self, content: bytes, position: int, _handle: int) -> int:
        return os.pwrite(self.descriptor, content, position)

    def fsync(self, *_arguments: int) -> None:
        time.sleep(self.flush_s)


def mount(stack: ExitStack, options: argparse.Namespace) -> None:
    """Mounts the disk until the stack ends."""
    fuse = importlib.import_module("fusepy").FUSE
    options.directory.mkdir(parents=True, exist_ok=True)
    image = stack.enter_context(tempfile.NamedTemporaryFile(dir=options.directory.parent))  # noqa: SIM115
    image.truncate(options.gib << 30)
    # A lazy initialisation would write during the measurement.
    subprocess.run(["mkfs.ext4", "-qE", "lazy_itable_init=0", image.name], check=True)
    file = SlowFile(image.fileno(), options.read_ms / 1000, options.flush_ms / 1000)
    flags = dict.fromkeys(["foreground", "nothreads", "direct_io", "big_writes"], True)

    def serve() -> None:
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
    subprocess.run(["mount", "-o", "loop", image.name, options.directory], check=True)
    stack.callback(subprocess.run, ["umount", "--lazy", options.directory], check=True)


def main() -> int:
    """Returns the exit status of the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--flush-ms", type=float, default=5, help="delay of a flush (default: 5)")
    parser.add_argument("--read-ms", type=float, default=1, help="delay of a read (default: 1)")
    parser.add_argument("--gib", type=int, default=8, help="size of the disk (default: 8)")
    parser.add_argument("directory", type=Path, help="mount point; the image lies beside it")
    parser.add_argument("program")
    parser.add_argument("arguments", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    with ExitStack() as stack:
        mount(stack, options)
        return subprocess.run([options.program, *options.arguments], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
