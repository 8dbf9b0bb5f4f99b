#!/usr/bin/env python3
"""Measures what the faults of a replica cost, beside different numbers of stored files. Needs root.

Three members and one node for each copy run in a network namespace, whose loopback device counts the bytes on the
wire. A client uploads ten files a second. While a node is away, 2 MiB are uploaded too.
"""

import argparse
import http.client
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any

KIB, MIB = 1 << 10, 1 << 20
FILE_BYTES = 256
FILES_PER_FORM = 1000
# Time for one step, such as a full catch-up of a version without a journal.
PATIENCE_S = 1800
# Time in which the write buffers reach the trees.
REST_S = 6
COLUMNS = ["wire, MiB", "CPU, s", "of that tree.copy", "clients wait, s", "fewer copies, s"]


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"the cluster has not reached a state within {PATIENCE_S} s")
        time.sleep(0.1)


def post(port: int, path: str, token: str, body: bytes, kind: str = "application/json") -> Any:
    """Returns the JSON of a successful reply, or None."""
    headers = {"Content-Type": kind} | ({"Authorization": f"Bearer {token}"} if token else {})
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    with closing(connection), suppress(OSError, http.client.HTTPException):
        connection.request("POST", path, body, headers)
        response = connection.getresponse()
        return json.loads(response.read()) if response.status < 300 else None
    return None


def cpu_s_in(stat: str) -> float:
    fields = stat.rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class Server:
    """A member or a node, with the CPU time and the peak memory of all its starts."""

    def __init__(self, command: list[str], directory: Path, settings: dict[str, str]) -> None:
        self.command, self.directory, self.settings = command, directory, settings
        self.ended_cpu_s, self.peak_bytes = 0.0, 0
        self.process: subprocess.Popen[bytes] | None = None
        self.start()

    def start(self) -> None:
        settings = {f"FILEGRID_{name.upper()}": value for name, value in self.settings.items()}
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(
                self.command, cwd=self.directory, env=os.environ | settings, stdout=log, stderr=log
            )

    def send(self, number: int) -> None:
        if self.process:
            self.process.send_signal(number)

    def stop(self, number: int = signal.SIGKILL) -> None:
        if self.process:
            self.note_memory()
            self.send(number)
            # The times of a process can be read until it is reaped.
            os.waitid(os.P_PID, self.process.pid, os.WEXITED | os.WNOWAIT)
            self.ended_cpu_s = self.cpu_s()
            self.process.wait()
            self.process = None

    def cpu_s(self) -> float:
        if not self.process:
            return self.ended_cpu_s
        return self.ended_cpu_s + cpu_s_in(Path(f"/proc/{self.process.pid}/stat").read_text())

    def copy_threads(self) -> dict[Path, float]:
        """Returns the CPU time of the threads that are writing `tree.copy`."""
        times, process = {}, self.process
        # The process or a thread may end meanwhile.
        with suppress(OSError):
            for task in Path(f"/proc/{process.pid}/task").iterdir() if process else []:
                if "(tree-copy)" in (stat := (task / "stat").read_text()):
                    times[task] = cpu_s_in(stat)
        return times

    def note_memory(self) -> None:
        if self.process:
            peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())
            self.peak_bytes = max([self.peak_bytes, *(int(kib) * KIB for kib in peak)])


class Cluster:
    """One association, whose group has a replica on each node. The first node has created it."""

    def __init__(self, programs: Path, directory: Path, copies: int, stack: ExitStack) -> None:
        self.programs, self.directory, self.copies = programs, directory, copies
        self.servers: list[Server] = []
        self.names: list[str] = []
        self.operator: dict[str, str] = {}
        stack.callback(self.stop)
        members = ",".join(f"{number}@127.0.0.1:{9000 + number}" for number in (1, 2, 3))
        self.control("cluster", "init", "cluster", "--members", members)
        for number in (1, 2, 3):
            self.run("filegrid-meta", f"member-{number}", [], {})
        self.add_node()
        log = self.nodes[0].directory / "log"
        wait_for(lambda: "OperatorToken" in log.read_text())
        token = re.findall(r"OperatorToken: (\S+)", log.read_text())[0]
        self.operator = {"FILEGRIDCTL_ADMIN": "127.0.0.1:8100", "FILEGRIDCTL_OPERATOR_TOKEN": token}
        wait_for(lambda: self.control("cluster", "enable-groups").get("enabled"))
        self.control("cluster", "set", "replicas", str(copies))
        key = self.control("association", "create", "Bench", "--home", self.names[0])["associationKey"]
        rights = json.dumps({"scopes": "file.create file.read", "root": "/"}).encode()
        user = post(8100, f"/admin/associations/{key}/users", token, rights)
        keys = {"AssociationKey": key, "AccessKey": user["accessKey"], "SecretKey": user["secretKey"]}
        self.token: str = post(8000, "/apiaccess/auth", "", json.dumps(keys).encode())["token"]
        for _ in range(1, copies):
            self.add_node()
        wait_for(self.is_whole)
        self.control("cluster", "set", "min_in_sync", str(copies - 1))

    @property
    def nodes(self) -> list[Server]:
        return self.servers[3:]

    def stop(self) -> None:
        for server in self.servers:
            server.stop()

    def control(self, *words: str) -> Any:
        config = ["--config", "cluster/operator/filegridctl.toml"] if self.servers else []
        command = [str(self.programs / "filegridctl"), "--json", *config, *words]
        done = subprocess.run(
            command, cwd=self.directory, env=os.environ | self.operator, capture_output=True, check=False
        )
        if done.returncode and words[1] not in ("enable-groups", "list"):
            raise RuntimeError(f"{' '.join(words)}: {done.stderr!r}")
        return json.loads(done.stdout or "{}")

    def run(self, program: str, name: str, options: list[str], settings: dict[str, str]) -> None:
        command = [str(self.programs / program), "--config", f"{program}.toml", "--data", "data", *options]
        self.servers.append(Server(command, self.directory / "cluster" / name, settings))

    def add_node(self) -> None:
        index, name = len(self.names), self.control("cluster", "certificate", "node", "cluster")["node"]
        options = [f"--listen=127.0.0.1:{8000 + index}", f"--admin=127.0.0.1:{8100 + index}"]
        options += [f"--{listener}=off" for listener in ("listen-tls", "ftp", "ftps", "sftp", "metrics")]
        self.names.append(name)
        settings = {"relay": f"127.0.0.1:{8200 + index}", "scrub_mib_s": "0", "token_lifetime_s": "86400"}
        self.run("filegrid", f"node-{name}", options, settings)
        wait_for((self.nodes[-1].directory / "data/ports.json").exists)

    def group(self) -> Any:
        groups = self.control("group", "list").get("groups", [])
        return next((group for group in groups if group["id"] == self.names[0]), {})

    def is_whole(self, primary: int | None = 0) -> bool:
        group = self.group()
        return group.get("in_sync") == self.copies and (primary is None or group["primary"] == self.names[primary])

    def upload(self, node: int, count: int, size: int) -> bool:
        """Sends one form with new files to a new directory."""
        meta = json.dumps({"files": [{"field": "file", "path": f"/{os.urandom(6).hex()}"}]})
        body = [f'--form\r\nContent-Disposition: form-data; name="meta"\r\n\r\n{meta}\r\n'.encode()]
        for _ in range(count):
            head = f'--form\r\nContent-Disposition: form-data; name="file"; filename="{os.urandom(10).hex()}.pdf"'
            body += [f"{head}\r\n\r\n".encode(), os.urandom(size), b"\r\n"]
        form = b"".join([*body, b"--form--\r\n"])
        return post(8000 + node, "/api/upload", self.token, form, "multipart/form-data; boundary=form") is not None

    def upload_missed(self, node: int) -> None:
        wait_for(lambda: self.upload(node, 32, 32 * KIB))
        wait_for(lambda: self.upload(node, 2, 512 * KIB))

    def usage(self) -> tuple[float, float]:
        """Returns the MiB on the wire and the CPU seconds so far."""
        wire_bytes = int(re.findall(r"lo:\s*(\d+)", Path("/proc/net/dev").read_text())[0])
        return wire_bytes / MIB, sum(server.cpu_s() for server in self.servers)

    def rest(self) -> None:
        """Waits until the cluster uses less than a tenth of a core."""
        while True:
            before = self.usage()[1]
            time.sleep(1)
            if self.usage()[1] - before < 0.1:
                return


def measure(cluster: Cluster, node: int, fault: Callable[[], float]) -> list[float]:
    """Runs a fault beside a client of a node. The fault returns the time with fewer copies after its end."""
    is_over, is_idle, replies = threading.Event(), threading.Event(), [time.monotonic()]
    copy_times: dict[Path, float] = {}

    def client() -> None:
        while not is_over.wait(0.1):
            if cluster.upload(node, 1, FILE_BYTES):
                replies.append(time.monotonic())

    def watch_copies() -> None:
        while not is_idle.wait(0.1):
            for server in cluster.nodes:
                copy_times.update(server.copy_threads())

    before, thread = cluster.usage(), threading.Thread(target=client)
    thread.start()
    threading.Thread(target=watch_copies, daemon=True).start()
    try:
        fewer_s = fault()
        ended = time.monotonic()
        wait_for(lambda: replies[-1] > ended)
    finally:
        is_over.set()
        thread.join()
    cluster.rest()
    is_idle.set()
    wire, cpu = (after - first for first, after in zip(before, cluster.usage(), strict=True))
    wait_s = max(later - first for first, later in zip(replies, replies[1:], strict=False))
    return [wire, cpu, sum(copy_times.values()), wait_s, fewer_s]


def run_faults(cluster: Cluster) -> dict[str, list[float]]:
    """Causes each fault once. The cluster ends as it has begun."""
    first, backup = cluster.nodes[0], cluster.nodes[-1]

    def until_whole(primary: int | None = 0) -> float:
        begun = time.monotonic()
        wait_for(lambda: cluster.is_whole(None))
        fewer_s = time.monotonic() - begun
        wait_for(lambda: cluster.is_whole(primary))
        return fewer_s

    def pause() -> float:
        backup.send(signal.SIGSTOP)
        cluster.upload_missed(0)
        backup.send(signal.SIGCONT)
        return until_whole()

    def restart() -> float:
        backup.stop(signal.SIGTERM)
        cluster.upload_missed(0)
        backup.start()
        return until_whole()

    def kill() -> float:
        first.stop()
        cluster.upload_missed(1)
        return 0.0

    def fail_back() -> float:
        first.start()
        return until_whole()

    def drain() -> float:
        cluster.control("node", "drain", cluster.names[0])
        return until_whole(None)

    faults = {
        "pause of a backup": (0, pause),
        "restart of a backup": (0, restart),
        "kill of the primary": (1, kill),
        "its return, with failback": (1, fail_back),
        "drain": (1, drain),
    }
    results = {}
    for name, (node, fault) in faults.items():
        time.sleep(REST_S)
        results[name] = measure(cluster, node, fault)
        print(name, *(f"{figure:.1f}" for figure in results[name]), file=sys.stderr, flush=True)
    cluster.control("node", "undrain", cluster.names[0])
    # A node remembers its last failback, and delays the next one.
    for node_server in reversed(cluster.nodes):
        node_server.stop(signal.SIGTERM)
    for node_server in cluster.nodes:
        node_server.start()
    until_whole()
    return results


def cell(figures: list[float]) -> str:
    spread = f" ({min(figures):.1f}–{max(figures):.1f})" if len(figures) > 1 else ""
    return f"{statistics.median(figures):.1f}{spread}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="directory with filegrid, filegrid-meta and filegridctl")
    parser.add_argument("--files", default="300000,3000000", help="rising numbers of stored files")
    parser.add_argument("--copies", type=int, choices=[2, 3], default=2, help="with 3, min_in_sync is 2")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    if os.environ.get("RECOVERY_NAMESPACE") != str(os.getpid()):
        os.environ["RECOVERY_NAMESPACE"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", sys.executable, *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    print(f"| fault | files | {' | '.join(COLUMNS)} |\n|---|---:|{'---:|' * len(COLUMNS)}")
    with tempfile.TemporaryDirectory(prefix="filegrid-recovery-") as directory, ExitStack() as stack:
        cluster, stored = Cluster(options.programs.resolve(), Path(directory), options.copies, stack), 0
        for count in map(int, options.files.split(",")):
            while stored < count:
                wait_for(lambda: cluster.upload(0, FILES_PER_FORM, FILE_BYTES))
                stored += FILES_PER_FORM
            rounds = []
            for _ in range(options.rounds):
                cluster.rest()
                rounds.append(run_faults(cluster))
            for name in rounds[0]:
                cells = [cell([results[name][column] for results in rounds]) for column in range(len(COLUMNS))]
                print(f"| {name} | {count:,} | {' | '.join(cells)} |", flush=True)
        for node in cluster.nodes:
            node.note_memory()
        print(f"\nPeak resident memory of a node: {max(node.peak_bytes for node in cluster.nodes) / MIB:.0f} MiB")


if __name__ == "__main__":
    main()
