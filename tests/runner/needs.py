"""Needs of tests, and whether this machine meets them.

A test names its needs in one text: `needs curl, python:paramiko`, `takes minutes`, `takes minutes; needs root`, or
`slow`, which only keeps it out of plain `cargo test`.
"""

import ctypes
import functools
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# In CI a link to the cache. Installed programs remember their paths, which must not depend on the checkout.
TARGET = (ROOT / "target").resolve()
# Needs that a file meets, because PATH cannot find them: kernel features, libraries, and a hidden program.
FILES = {
    "ext4-encryption": Path("/sys/fs/ext4/features/encryption"),
    "jsch": TARGET / "debian/usr/share/java/jsch.jar",
    "phpseclib": TARGET / "debian/usr/share/php/phpseclib/autoload.php",
    "rclone-current": TARGET / "conda/bin/rclone",
}


@dataclass(frozen=True)
class Needs:
    """Conditions under which a test can run."""

    is_long: bool
    names: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> "Needs":
        """Reads the text of a test, and raises ValueError if it has another form."""
        if text in ("slow", "takes minutes"):
            return cls(is_long=text != "slow", names=())
        rest = text.removeprefix("takes minutes; ")
        if not rest.startswith("needs "):
            raise ValueError(f'"{text}" is no list of needs; expected a text such as "needs curl, root"')
        return cls(is_long=rest != text, names=tuple(rest.removeprefix("needs ").split(", ")))

    def missing(self) -> list[str]:
        """Returns the needs that this machine does not meet."""
        return [name for name in self.names if not is_met(name)]


def search_path() -> str:
    """Returns PATH with the directories that `install.py` fills."""
    later = ["/usr/sbin", "/sbin", TARGET / "debian/usr/bin", TARGET / "debian/usr/sbin", TARGET / "conda/bin"]
    # The Python with the installed packages must hide the one of the system.
    return os.pathsep.join(map(str, [TARGET / "python/bin", os.environ["PATH"], *later]))


def output_of(*command: str) -> str | None:
    """Returns the output of a command, or None if it is missing or fails."""
    try:
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True)
    except (OSError, subprocess.CalledProcessError):
        return None
    return done.stdout


def is_present(name: str) -> bool:
    """Returns true if a program is in PATH, or a file exists, given by its absolute path or its name in FILES."""
    path = str(FILES.get(name, name))
    return os.path.exists(path) if path.startswith("/") else shutil.which(path) is not None


def can_open(path: str) -> bool:
    """Returns true if this user can open a device for reading and writing."""
    try:
        os.close(os.open(path, os.O_RDWR))
    except OSError:
        return False
    return True


def has_io_uring() -> bool:
    """Returns true if the kernel lets this process create a ring."""
    # The number of io_uring_setup, and the size of its parameters, on all architectures.
    ring: int = ctypes.CDLL(None).syscall(425, 1, ctypes.create_string_buffer(120))
    if ring >= 0:
        os.close(ring)
    return ring >= 0


@functools.cache
def is_met(need: str) -> bool:
    """Returns true if this machine meets a need."""
    match need.split(":"):
        case ["python", module]:
            return output_of("python3", "-c", f"import {module}") is not None
        case ["npm", package]:
            return (TARGET / "npm/node_modules" / package).is_dir()
        case ["root"]:
            return os.geteuid() == 0
        case ["netns"]:
            return is_met("root") and output_of("unshare", "--net", "--mount", "ip", "link") is not None
        case ["fuse"]:
            return can_open("/dev/fuse")
        case ["loop"]:
            return can_open("/dev/loop-control")
        case ["io_uring"]:
            return has_io_uring()
        case ["checkout"]:
            return output_of("git", "rev-parse", "HEAD") is not None
        case ["history"]:
            return output_of("git", "rev-parse", "--is-shallow-repository") == "false\n"
        case _:
            return is_present(need)
