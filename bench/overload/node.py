"""A node on loopback, with temporary data and a cap on its memory."""

import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

MIB = 1 << 20
CAP_BYTES = 1024 * MIB
START_TIMEOUT_S = 60
LISTENERS = ("listen", "listen-tls", "ftp", "ftps", "sftp", "admin", "metrics")
CGROUPS = Path("/sys/fs/cgroup")


@dataclass(frozen=True)
class Cap:
    """The control group of the node, if there is one, and a sentence about it."""

    group: Path | None
    description: str


def place_of_group() -> tuple[Path, dict[str, int], str]:
    """Returns the parent of a new control group, the settings that cap it, and a description of the cap."""
    rows = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {controllers: path.lstrip("/") for _, controllers, path in rows}
    if "memory" in own:
        settings = {"memory.limit_in_bytes": CAP_BYTES, "memory.memsw.limit_in_bytes": CAP_BYTES}
        return CGROUPS / "memory" / own["memory"], settings, "cgroup v1, which does not count the buffers of sockets"
    # In version 2, a group with processes cannot pass a controller to its children.
    return CGROUPS / Path(own.get("", "")).parent, {"memory.max": CAP_BYTES, "memory.swap.max": 0}, "cgroup v2"


@contextmanager
def memory_cap() -> Iterator[Cap]:
    """Creates a control group without swap, and removes it afterwards."""
    with ExitStack() as cleanup:
        try:
            parent, settings, kind = place_of_group()
            group = parent / f"filegrid-tenfold-{os.getpid()}"
            group.mkdir()
            cleanup.callback(group.rmdir)
            for name, value in settings.items():
                # "r+" creates no file, so an ordinary directory does not pass for a control group.
                with (group / name).open("r+") as setting:
                    setting.write(str(value))
            cap = Cap(group, f"The node has 1 GiB and no swap, by {kind}.")
        except OSError as error:
            cap = Cap(None, f"THE NODE HAS NO CAP ({error}). Instead, a cell fails if its peak exceeds 1 GiB.")
        yield cap


class Node:
    """A running `filegrid` with one shard."""

    def __init__(self, program: Path, cap: Cap, variables: Mapping[str, str]) -> None:
        self.directory = tempfile.TemporaryDirectory(prefix="filegrid-tenfold-")
        home = Path(self.directory.name)
        self.log = home / "log"
        command = [str(program.resolve()), "--data", str(home / "data")]
        for listener in LISTENERS:
            command += [f"--{listener}", "127.0.0.1:0"]
        if cap.group:
            # The node reads its cap at the start, and the kernel counts only what it allocates inside the group.
            command = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(cap.group / "cgroup.procs"), *command]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("FILEGRID_")}
        environment |= {"FILEGRID_SHARDS": "1", "FILEGRID_WEBHOOK_NETWORKS": "127.0.0.1", **variables}
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(command, cwd=home, env=environment, stdout=log, stderr=log)
        try:
            self.operator_token, self.ports = self.wait_for_start(home / "data" / "ports.json")
        except BaseException:
            self.stop()
            raise

    def wait_for_start(self, ports: Path) -> tuple[str, dict[str, int]]:
        deadline = time.monotonic() + START_TIMEOUT_S
        while self.process.poll() is None and time.monotonic() < deadline:
            token = re.search(r"^OperatorToken: (\S+)\n", self.log.read_text(), re.MULTILINE)
            if token and ports.exists():
                return token[1], json.loads(ports.read_text())
            time.sleep(0.05)
        raise RuntimeError(f"cannot start the node: {self.log.read_text()[-2000:]}")

    def reset_peak(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")

    def peak_bytes(self) -> int:
        """Returns the highest resident memory since `reset_peak`, or 0 if the node has ended."""
        try:
            peak = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{self.process.pid}/status").read_text())
        except OSError:
            return 0
        return int(peak[1]) << 10 if peak else 0

    def anonymous_bytes(self) -> int:
        """Returns the resident memory that no file backs."""
        rollup = Path(f"/proc/{self.process.pid}/smaps_rollup").read_text()
        return int(rollup.split("Anonymous:")[1].split()[0]) << 10

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self.directory.cleanup()
