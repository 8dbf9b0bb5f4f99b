#!/usr/bin/env python3
"""Measures a directory that is stored in a bucket, beside rclone. The part `volume` needs root.

Exits with 1 if an upload is refused, a file differs, or a mirror does not become current.

Needs OpenSSH's `sftp`, and `minio` and `rclone` in target/conda/bin or in PATH. MinIO keeps up to 4 GiB in /dev/shm.
A proxy counts requests and bytes, and delays each request by 30 ms; the report shows its share of a core. Uploads use
16 connections or transfers; `volume` uses eight, and repeats no upload. The node has two shards, log segments of 8 MiB,
a low-water mark of 32 MiB, and no bin.

In `adopt`, a generated listing with 1,000 objects in each directory replaces store and proxy, and refuses all writes.
The script starts the refresh by disabling and enabling the mirror, which ends the mirror's pause between two listings.
"""

import argparse
import filecmp
import json
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.parse
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bucket_stores import ACCESS_KEY, BUCKET, SECRET_KEY, GeneratedListing, Proxy, listening, minio
from cameras import MIB, Node, volume

# The account that `Node` creates.
USER, PASSWORD = "camera", "a long password"
# Name of the mirrored directory, and prefix of its objects.
STORED = "stored"
CONNECTIONS = 16
VOLUME_MIB = 400
TIMEOUT_S = 900
TINY_DIVISOR = 50
# Part of a core below which a node counts as idle.
IDLE_LOAD = 0.1
# Source files share so many contents, to save space.
CONTENTS = 7


class Table:
    """Samples by row and column."""

    def __init__(self, title: str) -> None:
        self.title = title
        self.rows: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))

    def add(self, row: str, samples: dict[str, float]) -> None:
        for column, sample in samples.items():
            self.rows[row][column].append(sample)

    def show(self) -> None:
        columns = list(next(iter(self.rows.values())))
        print(f"\n| {self.title} | {' | '.join(columns)} |\n|---|{'---:|' * len(columns)}")
        for row, samples in self.rows.items():
            print(f"| {row} | {' | '.join(spread(samples[column]) for column in columns)} |", flush=True)


def spread(samples: list[float]) -> str:
    """Returns the median, and the range if there is one."""
    digits = 0 if max(samples) >= 100 or all(isinstance(sample, int) for sample in samples) else 2
    low, median, high = (f"{value:,.{digits}f}" for value in (min(samples), statistics.median(samples), max(samples)))
    return median if low == high else f"{median} ({low}–{high})"


def target_at(port: int) -> dict[str, object]:
    address = {"name": f"store {port}", "kind": "s3", "endpoint": f"http://127.0.0.1:{port}", "bucket": BUCKET}
    return {**address, "accessKeyId": ACCESS_KEY, "secretAccessKey": SECRET_KEY}


def cpu_s_of(task: Path) -> float:
    """Returns the CPU time of a process or thread, given by its directory in `/proc`."""
    fields = (task / "stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


class BucketNode(Node):
    """A node that stores the directory `STORED` in a bucket."""

    def attach(self, port: int, checksum: str | None = None) -> Any:
        """Creates the mirror, and returns its status after the first listing."""
        target = target_at(port) | {"association": self.keys["AssociationKey"]}
        mirror = {"mode": "bucket", "path": f"/{STORED}", "prefix": STORED}
        mirror["target"] = self.admin("POST", "/admin/targets", target | {"checksum": checksum})["id"]
        self.api("POST", "/api/mkdir", {"Params": f"/{STORED}"})
        account = {"username": STORED, "password": PASSWORD, "accessRights": "RW", "chroot": f"/{STORED}"}
        self.admin("POST", f"/admin/associations/{self.keys['AssociationKey']}/accounts", account)
        self.mirror = f"/mirrors/{self.api('POST', '/mirrors', mirror)['id']}"
        return self.wait_until_current(0)

    def wait_until_current(self, refreshed_after_ms: int = -1) -> Any:
        # A login for each poll would count as CPU time of the mirror.
        form = urllib.parse.urlencode({name: value for name, value in self.keys.items() if name.endswith("Key")})
        token = self.send("http", "POST", "/apiaccess/auth", "", form.encode())["token"]
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            status = self.send("http", "GET", self.mirror, token, b"")["status"]
            if status["isCurrent"] and (status.get("refreshedAt") or 0) > refreshed_after_ms:
                return status
            is_failing = status["failingSince"] and time.time() - status["failingSince"] / 1000 > 20
            if is_failing or status["conflicts"] or time.monotonic() > deadline:
                raise RuntimeError(f"the mirror does not become current: {status}")
            time.sleep(0.05)

    def cpu_s(self) -> float:
        return cpu_s_of(Path(f"/proc/{self.process.pid}"))

    def wait_until_idle(self) -> None:
        for _ in range(TIMEOUT_S):
            before = self.cpu_s()
            time.sleep(1)
            if self.cpu_s() - before < IDLE_LOAD:
                return
        raise RuntimeError("the node does not become idle")

    def take_peak_mib(self) -> int:
        """Returns the highest resident memory since the last call."""
        process = Path(f"/proc/{self.process.pid}")
        peak_kib = int((process / "status").read_text().split("VmHWM:")[1].split()[0])
        (process / "clear_refs").write_text("5")
        return peak_kib >> 10


@dataclass
class Workplace:
    """Programs and the directory of one part."""

    program: Path
    loadtest: Path
    rounds: int
    divisor: int
    disk: Path

    def scaled(self, count: int) -> int:
        return max(1, count // self.divisor)

    def variables(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "HOME": str(self.disk)}

    def run(self, *command: object, may_fail: bool = False, **variables: str) -> subprocess.CompletedProcess[str]:
        words, variables = [str(word) for word in command], self.variables() | variables
        done = subprocess.run(words, env=variables, capture_output=True, text=True, timeout=TIMEOUT_S)
        if done.returncode and not may_fail:
            raise RuntimeError(f"{' '.join(words)} has failed: {done.stdout[-2000:]}{done.stderr[-2000:]}")
        return done

    @contextmanager
    def node(self, mounted: Path | None = None) -> Iterator[BucketNode]:
        with tempfile.TemporaryDirectory(dir=self.disk) as home:
            Path(home, "volume").mkdir()
            node = BucketNode(self.program, mounted or Path(home, "volume"))
            try:
                yield node
            finally:
                node.kill()

    def upload(self, port: int, user: str, count: int, size: int) -> float:
        """Uploads new files by SFTP, and returns the seconds from the first request to the last reply."""
        report = self.disk / "report.json"
        options = f"--target sftp://127.0.0.1:{port} --insecure --user {user} --profile upload --size {size} --keep"
        options += f" --requests {count} --files {count * CONNECTIONS} --connections {CONNECTIONS} --grace 120s"
        self.run(self.loadtest, "sftp", *options.split(), "--json", report, LOADTEST_PASSWORD=PASSWORD)
        return float(json.loads(report.read_text())["figures"]["elapsed_s"])


@dataclass
class Site(Workplace):
    """A workplace with a store, which rclone reaches as `direct:` and as `delayed:`."""

    memory: Path
    proxy: Proxy
    checksum: str | None

    def variables(self) -> dict[str, str]:
        variables = super().variables() | {"RCLONE_CONFIG": os.devnull}
        for remote, port in (("DIRECT", self.proxy.store_port), ("DELAYED", self.proxy.port)):
            settings = {"TYPE": "s3", "PROVIDER": "Minio", "ENDPOINT": f"http://127.0.0.1:{port}"}
            settings |= {"ACCESS_KEY_ID": ACCESS_KEY, "SECRET_ACCESS_KEY": SECRET_KEY}
            variables |= {f"RCLONE_CONFIG_{remote}_{name}": value for name, value in settings.items()}
        return variables | {"RCLONE_CONFIG_DELAYED_NO_CHECK_BUCKET": "true", "AWS_EC2_METADATA_DISABLED": "true"}

    @contextmanager
    def gateway(self, prefix: str, cache_mode: str) -> Iterator[int]:
        """Runs `rclone serve sftp` with an empty cache, and yields its port."""
        with tempfile.TemporaryDirectory(dir=self.disk) as cache:
            command = ["rclone", "serve", "sftp", f"delayed:{BUCKET}/{prefix}", "--user", USER, "--pass", PASSWORD]
            command += ["--vfs-cache-mode", cache_mode, "--cache-dir", cache, "--addr"]
            with listening(command, self.variables(), self.disk / "rclone.log") as port:
                yield port

    def download(self, port: int, path: str, to: Path) -> None:
        askpass = self.disk / "askpass"
        askpass.write_text(f"#!/bin/sh\necho '{PASSWORD}'\n")
        askpass.chmod(0o700)
        options = f"-q -F none -P {port} -c aes128-gcm@openssh.com -o PreferredAuthentications=password"
        options += " -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"
        source = f"{USER}@127.0.0.1:{path}"
        self.run("sftp", *options.split(), source, to, SSH_ASKPASS=str(askpass), SSH_ASKPASS_REQUIRE="force")

    def source(self, count: int, size: int) -> Path:
        """Creates a directory with files of random bytes, which are named by their numbers."""
        directory, chance = self.disk / "source" / str(size), random.Random(size)
        directory.mkdir(parents=True)
        for number in range(count):
            if number < CONTENTS:
                with (directory / str(number)).open("wb") as file:
                    file.writelines(chance.randbytes(min(MIB, size - at)) for at in range(0, size, MIB))
                    os.fsync(file)
            else:
                (directory / str(number)).hardlink_to(directory / str(number % CONTENTS))
        return directory


class Meter:
    """Counts the time and the work of the proxy from its creation on."""

    def __init__(self, proxy: Proxy) -> None:
        self.proxy, self.begun, self.cpu_s = proxy, time.monotonic(), time.process_time()
        proxy.requests = proxy.response_bytes = 0

    def seconds(self) -> float:
        return time.monotonic() - self.begun

    def load(self) -> dict[str, float]:
        percent = round(100 * (time.process_time() - self.cpu_s) / self.seconds())
        return {"requests": self.proxy.requests, "proxy, % of a core": percent}


def burst(site: Site) -> None:
    table, count, size = Table("burst of 4 KiB"), site.scaled(4000), 4096
    with site.node() as node:
        node.attach(site.proxy.port, site.checksum)
        # Warms the node up.
        site.upload(node.ports["sftp"], USER, count, size)
        for _ in range(site.rounds):
            for row, user in (("filegrid, bucket", STORED), ("filegrid, local directory", USER)):
                table.add(row, {"files/s": count / site.upload(node.ports["sftp"], user, count, size)})
                node.wait_until_current()
            for mode, files in (("off", count // 4), ("writes", count)):
                with site.gateway("gateway", mode) as port:
                    rate = files / site.upload(port, USER, files, size)
                table.add(f"rclone serve sftp, cache {mode}", {"files/s": rate})
            os.sync()
    table.show()


def sustained(site: Site) -> None:
    table = Table("sustained uploads")
    with site.node() as node:
        node.attach(site.proxy.port, site.checksum)
        for name, count, size in (("16 KiB", site.scaled(3000), 16 << 10), ("32 MiB", site.scaled(16), 32 * MIB)):
            source = site.source(count, size)
            for number in range(site.rounds):
                for contender in ("filegrid", "rclone copy"):
                    meter = Meter(site.proxy)
                    if contender == "filegrid":
                        # The logins do not count.
                        seconds = site.upload(node.ports["sftp"], STORED, count, size) - meter.seconds()
                        node.wait_until_current()
                        seconds += meter.seconds()
                    else:
                        copy = f"delayed:{BUCKET}/copy-{size}-{number}"
                        site.run("rclone", "copy", "--transfers", CONNECTIONS, source, copy)
                        seconds = meter.seconds()
                    rates = {"files/s": count / seconds, "MiB/s": count * size / MIB / seconds}
                    table.add(f"{name}, {contender}", rates | meter.load())
    table.show()


def cold(site: Site) -> None:
    table, size = Table("cold download"), site.scaled(512) * MIB
    source, received = site.source(1, size) / "0", site.memory / "received"
    for number in range(site.rounds):
        site.run("rclone", "copyto", source, f"direct:{BUCKET}/{STORED}/{number}")
    with site.node() as node, site.gateway("", "off") as gateway:
        node.attach(site.proxy.port, site.checksum)
        for number in range(site.rounds):
            for row, port in (("filegrid", node.ports["sftp"]), ("rclone serve sftp", gateway), ("rclone cat", None)):
                meter = Meter(site.proxy)
                if port:
                    site.download(port, f"/{STORED}/{number}", received)
                else:
                    site.run("rclone", "cat", "--discard", f"delayed:{BUCKET}/{STORED}/{number}")
                samples = {"MiB/s": size / MIB / meter.seconds()} | meter.load()
                if port and not filecmp.cmp(source, received, shallow=False):
                    raise RuntimeError(f"the download from {row} differs")
                received.unlink(missing_ok=True)
                # A second fetch may outlast the download.
                fetched_bytes = -1
                while fetched_bytes != site.proxy.response_bytes:
                    fetched_bytes = site.proxy.response_bytes
                    time.sleep(0.5)
                table.add(row, samples | {"fetched bytes/byte": fetched_bytes / size})
    table.show()


def adopt(site: Site) -> None:
    table = Table("objects")
    for count in [site.scaled(100_000)] * site.rounds + [site.scaled(1_000_000)]:
        with GeneratedListing(STORED, count) as listing, site.node() as node:
            for work in ("adoption", "refresh"):
                node.take_peak_mib()
                begun, cpu_s, listing.requests = time.monotonic(), node.cpu_s(), 0
                if work == "adoption":
                    status = node.attach(listing.port)
                else:
                    # A requested refresh would first wait nine times as long as the adoption took.
                    node.api("PATCH", node.mirror, {"enabled": False})
                    time.sleep(1)
                    begun = time.monotonic()
                    node.api("PATCH", node.mirror, {"enabled": True})
                    status = node.wait_until_current(status["refreshedAt"])
                if status["objects"] != count:
                    raise RuntimeError(f"the mirror does not have {count} objects: {status}")
                seconds = time.monotonic() - begun
                # The member and the compaction of the trees may still be at work.
                node.wait_until_idle()
                times = {"time, s": seconds, "CPU, s": node.cpu_s() - cpu_s}
                table.add(
                    f"{count:,}, {work}", times | {"requests": listing.requests, "peak MiB": node.take_peak_mib()}
                )
    table.show()


def small_volume(site: Site) -> None:
    # Even a tiny run must evict.
    half_bytes = site.scaled(10) * VOLUME_MIB * MIB // 2
    counts = {size: half_bytes // size for size in (256 << 10, 16 * MIB)}
    for size, count in counts.items():
        source = site.source(count, size).parent
    with volume("ext4", VOLUME_MIB) as mounted, site.node(mounted) as node:
        node.attach(site.proxy.port, site.checksum)
        options = f"--sftp-host 127.0.0.1 --sftp-port {node.ports['sftp']} --sftp-user {STORED} --transfers 8"
        options += " --sftp-disable-hashcheck --sftp-shell-type none --retries 1 --low-level-retries 1"
        password, meter = site.run("rclone", "obscure", PASSWORD).stdout.strip(), Meter(site.proxy)
        copied = site.run(
            "rclone", "copy", *options.split(), source, ":sftp:/", may_fail=True, RCLONE_SFTP_PASS=password
        )
        node.wait_until_current()
        mib = sum(size * count for size, count in counts.items()) // MIB
        samples = {"files": sum(counts.values()), "MiB": mib, "MiB/s": mib / meter.seconds()} | meter.load()
    stored = f"direct:{BUCKET}/{STORED}"
    checked = site.run("rclone", "check", "--download", "--combined", "-", source, stored, may_fail=True)
    samples["refused"] = sum("ERROR" in line and "Failed to copy" in line for line in copied.stderr.splitlines())
    samples["differing files"] = sum(not line.startswith("=") for line in checked.stdout.splitlines())
    table = Table("volume")
    table.add(f"{VOLUME_MIB} MiB", samples)
    table.show()
    if copied.returncode or checked.returncode:
        raise RuntimeError(f"the bucket lacks files, or has others:\n{copied.stderr[:2000]}{checked.stderr[-500:]}")


PARTS: dict[str, Callable[[Site], None]] = {
    "burst": burst,
    "sustained": sustained,
    "cold": cold,
    "adopt": adopt,
    "volume": small_volume,
}


def measure(part: str, options: argparse.Namespace) -> bool:
    """Runs a part with a new store. Returns false if it fails."""
    with ExitStack() as stack:
        disk, memory = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="filegrid-buckets-", dir=parent)))
            for parent in (None, "/dev/shm")
        )
        proxy = stack.enter_context(Proxy(stack.enter_context(minio(memory, 19 if options.light_store else 0))))
        rounds, divisor = (1, TINY_DIVISOR) if options.tiny else (options.rounds, 1)
        checksum = "crc64nvme" if options.light_store else None
        site = Site(options.program, options.loadtest, rounds, divisor, disk, memory, proxy, checksum)
        try:
            site.run("rclone", "mkdir", f"direct:{BUCKET}")
            PARTS[part](site)
        except (RuntimeError, OSError, subprocess.SubprocessError) as error:
            print(f"{part}: {error}", file=sys.stderr)
            return False
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program filegrid")
    parser.add_argument("parts", nargs="*", help=f"some of {', '.join(PARTS)}; by default all")
    parser.add_argument("--loadtest", type=Path, help="the program loadtest; by default beside filegrid")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--light-store", action="store_true", help="MinIO has the lowest priority, and checks a CRC")
    parser.add_argument("--tiny", action="store_true", help="one round with few files, to check that the parts work")
    options = parser.parse_intermixed_args()
    if options.rounds < 1 or not set(options.parts) <= set(PARTS):
        parser.error(f"--rounds must be at least 1, and the parts are {', '.join(PARTS)}")
    options.loadtest = (options.loadtest or options.program.with_name("loadtest")).resolve()
    os.environ["PATH"] = f"{Path(__file__).resolve().parents[1]}/target/conda/bin:{os.environ['PATH']}"
    for program in (options.program.resolve(), options.loadtest, "minio", "rclone", "sftp"):
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    for name in ("rclone", "minio"):
        print(subprocess.check_output([name, "--version"], text=True).splitlines()[0], flush=True)
    results = [measure(part, options) for part in options.parts or PARTS]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
