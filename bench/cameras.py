#!/usr/bin/env python3
"""Lets cameras write twenty times the size of a small volume, on ext4, XFS and btrfs. Needs root.

Exits with 1 if an upload is refused, a file differs, or the node's split of the disk is more than 5 % off.

Four cameras send pictures of 20 to 400 KB and clips of up to 8 MiB by FTP, and append to logs. Clips are 15 % of the
uploads, and during every fifth volume 1 %. Each camera deletes random files, so that live files take at most 70 % of
the usable space: what is free after the first start, less `low_water_mib`. A retention rule deletes the clips five
times, and the node is killed five times. The association has no bin.

After each kill, the owners of the disk, without "other", are compared with the space that the filesystem reports as
used. At the end the script downloads and compares all files, and prints the bytes that the volume has written for each
uploaded byte. `--filesystems ext4 --volumes 4` makes a short run.

With `--whole-cameras`, twelve cameras take turns until the volume refuses a picture. Three times, the directory of one
camera is then deleted into the bin, and two seconds later the other cameras send half of its bytes.
"""

import argparse
import ftplib
import http.client
import io
import itertools
import json
import os
import random
import re
import shutil
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

MIB = 1 << 20
LOW_WATER_MIB = 32
CAMERAS = 4
FILLING_CAMERAS = 12
PICTURE_BYTES = 300_000
# Time in which a node notices a deletion, and lets uploads wait for its space.
NOTICE_S = 2
# Longer than the time for which uploads wait for space.
FULL_S = 20
# Part of the usable space that live files may take.
LIVE_PART = 0.7
# Number of times that the volume is written between two kills.
VOLUMES_PER_KILL = 4
# Parts of the uploads that are clips, by turns. With the first one, a third of the bytes are in the logs.
CLIP_PARTS = [0.01, 0.15, 0.15, 0.15, 0.15]
SPLIT_ERROR_MAX = 0.05
# Refusals after which a camera gives up.
REFUSALS_MAX = 10
CONTENT = random.Random(1).randbytes(16 * MIB)


@contextmanager
def volume(kind: str, mib: int) -> Iterator[Path]:
    """Mounts a new filesystem from a file."""
    with tempfile.TemporaryDirectory(prefix="filegrid-cameras-") as directory:
        image, mounted = Path(directory, "image"), Path(directory, "volume")
        mounted.mkdir()
        with image.open("wb") as file:
            file.truncate(mib * MIB)
        subprocess.run([f"mkfs.{kind}", "-q", image], check=True, capture_output=True)
        subprocess.run(["mount", "-o", "loop", image, mounted], check=True)
        try:
            yield mounted
        finally:
            subprocess.run(["umount", "--lazy", mounted], check=True)


def device_written_bytes(mounted: Path) -> int:
    """Returns the bytes that the device of a volume has written so far, after a flush."""
    subprocess.run(["sync", "--file-system", mounted], check=True)
    device = subprocess.check_output(["findmnt", "-no", "SOURCE", mounted], text=True).strip()
    return 512 * int(Path("/sys/block", Path(device).name, "stat").read_text().split()[6])


class Node:
    """A `filegrid` whose `DATA` is on the volume, with an account for the cameras and no bin."""

    def __init__(self, program: Path, mounted: Path) -> None:
        self.data, self.log = mounted / "data", mounted.parent / "log"
        self.command = [str(program.resolve()), "--data", str(self.data)]
        for listener in ("listen", "listen-tls", "ftp", "ftps", "sftp", "admin", "metrics"):
            self.command += [f"--{listener}", "127.0.0.1:0"]
        self.start()
        self.keys = dict(re.findall(r"^(\w+Key|OperatorToken): (\S+)$", self.log.read_text(), re.MULTILINE))
        association = f"/admin/associations/{self.keys['AssociationKey']}"
        self.admin("PATCH", association, {"binDays": 0})
        account = {"username": "camera", "password": "a long password", "accessRights": "RW", "chroot": "/"}
        self.admin("POST", f"{association}/accounts", account)

    def start(self) -> None:
        ports = self.data / "ports.json"
        ports.unlink(missing_ok=True)
        settings = {"SHARDS": "2", "LOG_SEGMENT_MIB": "8", "LOW_WATER_MIB": str(LOW_WATER_MIB)}
        settings["TARGET_NETWORKS"] = "127.0.0.1"
        environment = {name: value for name, value in os.environ.items() if not name.startswith("FILEGRID")}
        environment |= {f"FILEGRID_{name}": value for name, value in settings.items()}
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, env=environment, stdout=log, stderr=log)
        while not ports.exists():
            if self.process.poll() is not None:
                raise RuntimeError(f"cannot start the node: {self.log.read_text()[-2000:]}")
            time.sleep(0.05)
        self.ports: dict[str, int] = json.loads(ports.read_text())

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def send(self, listener: str, method: str, path: str, token: str, body: bytes) -> Any:
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[listener], timeout=60)
        kind = "application/json" if token else "application/x-www-form-urlencoded"
        connection.request(method, path, body, {"Authorization": f"Bearer {token}", "Content-Type": kind})
        response = connection.getresponse()
        text = response.read()
        if response.status >= 300:
            raise RuntimeError(f"{method} {path}: {response.status} {text!r}")
        return json.loads(text or "null")

    def api(self, method: str, path: str, body: object = None) -> Any:
        # A run outlasts a token.
        form = urllib.parse.urlencode({name: value for name, value in self.keys.items() if name.endswith("Key")})
        token = self.send("http", "POST", "/apiaccess/auth", "", form.encode())["token"]
        return self.send("http", method, path, token, b"" if body is None else json.dumps(body).encode())

    def admin(self, method: str, path: str, body: object = None) -> Any:
        text = b"" if body is None else json.dumps(body).encode()
        return self.send("admin", method, path, self.keys["OperatorToken"], text)

    def ftp(self) -> ftplib.FTP:
        client = ftplib.FTP(timeout=60)
        client.connect("127.0.0.1", self.ports["ftp"])
        client.login("camera", "a long password")
        return client


@dataclass
class Camera:
    """Writes pictures, clips and a log by FTP, and deletes random files to stay within its share."""

    name: str
    share_bytes: int
    chance: random.Random
    only_pictures: bool
    # Each file is a range of CONTENT: its offset and its length.
    files: dict[str, tuple[int, int]] = field(default_factory=dict)
    written_bytes: int = 0
    uploads: int = 0
    refusals: list[str] = field(default_factory=list)
    longest_s: float = 0.0
    live_bytes: int = 0
    # Part of the uploads that are clips.
    clip_part: float = 0.0
    # File whose change got no reply before a kill.
    unsure: str | None = None

    def next_upload(self) -> tuple[str, str, int, int]:
        """Returns command, path, offset and length."""
        log = f"{self.name}/log"
        end = self.files.get(log, (0, 0))[1]
        kind = self.chance.random()
        if self.only_pictures:
            length, path = self.chance.randint(250_000, 350_000), f"{self.name}/{self.uploads}.jpg"
        elif kind < 0.15 and end < len(CONTENT) // 2:
            return "APPE", log, end, self.chance.randint(80, 20_000)
        elif kind < 1 - self.clip_part:
            length = self.chance.randint(20_000, 120_000) if kind < 0.8 else self.chance.randint(150_000, 400_000)
            path = f"{self.name}/{self.uploads}.jpg"
        else:
            length, path = self.chance.randint(MIB, 8 * MIB), f"clips/{self.name}-{self.uploads}.mp4"
        return "STOR", path, self.chance.randrange(len(CONTENT) - length), length

    def step(self, client: ftplib.FTP) -> None:
        command, path, offset, length = self.next_upload()
        while self.live_bytes + length > self.share_bytes:
            self.unsure = self.chance.choice([name for name in self.files if name != path])
            self.live_bytes -= self.files.pop(self.unsure)[1]
            client.delete(self.unsure)
        self.unsure, begun = path, time.monotonic()
        self.uploads += 1
        try:
            client.storbinary(f"{command} {path}", io.BytesIO(CONTENT[offset : offset + length]), MIB)
        except (ftplib.error_temp, ftplib.error_perm) as refusal:
            self.refusals.append(str(refusal))
            raise
        self.files[path] = (0, offset + length) if command == "APPE" else (offset, length)
        self.unsure, self.longest_s = None, max(self.longest_s, time.monotonic() - begun)
        self.written_bytes += length
        self.live_bytes += length

    def run(self, node: Node, until_bytes: int, is_killed: threading.Event) -> None:
        while self.written_bytes < until_bytes and not is_killed.is_set() and len(self.refusals) < REFUSALS_MAX:
            try:
                with node.ftp() as client:
                    self.forget_unsure(client)
                    self.live_bytes = sum(size for _, size in self.files.values())
                    while self.written_bytes < until_bytes:
                        self.step(client)
            except (OSError, EOFError, ftplib.Error) as error:
                if not is_killed.wait(1) and not isinstance(error, ftplib.Error):
                    self.refusals.append(repr(error))

    def forget_unsure(self, client: ftplib.FTP) -> None:
        if self.unsure:
            self.files.pop(self.unsure, None)
            try:
                client.delete(self.unsure)
            except ftplib.error_perm:
                pass  # The change has happened, or not.
            self.unsure = None

    def count_differing(self, node: Node) -> int:
        differing = 0
        with node.ftp() as client:
            self.forget_unsure(client)
            for path, (offset, length) in self.files.items():
                received = io.BytesIO()
                client.retrbinary(f"RETR {path}", received.write, MIB)
                differing += received.getvalue() != CONTENT[offset : offset + length]
        return differing


def write(node: Node, cameras: list[Camera], more_bytes: int, kills: bool) -> None:
    """Lets the cameras write their parts of `more_bytes`. A kill comes while they all still write."""
    is_killed, begun = threading.Event(), sum(camera.written_bytes for camera in cameras)
    share = more_bytes if kills else more_bytes // len(cameras)
    arguments = [(node, camera.written_bytes + share, is_killed) for camera in cameras]
    threads = [threading.Thread(target=one.run, args=args) for one, args in zip(cameras, arguments, strict=True)]
    for thread in threads:
        thread.start()
    if kills:
        while sum(camera.written_bytes for camera in cameras) < begun + more_bytes:
            if not any(thread.is_alive() for thread in threads):
                break
            time.sleep(0.01)
        is_killed.set()
        node.kill()
    for thread in threads:
        thread.join()
    if kills:
        node.start()


def run_retention(node: Node, rule: str, cameras: list[Camera]) -> None:
    run = node.api("POST", f"/retention/{rule}/run")["id"]
    while not node.api("GET", f"/retention/{rule}/runs/{run}")["endedAt"]:
        time.sleep(1)
    for camera in cameras:
        camera.files = {path: file for path, file in camera.files.items() if not path.startswith("clips/")}


def split_error(node: Node, empty_bytes: int) -> float:
    """Returns the difference between the owners in the status and the filesystem, once the disk rests."""
    time.sleep(15)
    os.sync()
    time.sleep(10)
    owners = node.admin("GET", "/admin/status")["items"][0]["usedBytes"]
    owned_bytes: int = sum(size for owner, size in owners.items() if owner != "other")
    return abs(owned_bytes / (shutil.disk_usage(node.data).used - empty_bytes) - 1)


def measure(program: Path, kind: str, mib: int, volumes: int, only_pictures: bool) -> bool:
    with volume(kind, mib) as mounted:
        empty_bytes = shutil.disk_usage(mounted).used
        node = Node(program, mounted)
        try:
            time.sleep(3)
            usable_bytes = shutil.disk_usage(mounted).free - LOW_WATER_MIB * MIB
            share_bytes = int(usable_bytes * LIVE_PART / CAMERAS)
            cameras = [
                Camera(f"camera-{seed}", share_bytes, random.Random(seed), only_pictures) for seed in range(CAMERAS)
            ]
            for name in ["clips", *(camera.name for camera in cameras)]:
                node.api("POST", "/api/mkdir", {"Params": f"/{name}"})
            rule = node.api("POST", "/retention", {"path": "/clips", "action": "delete", "olderThanDays": 0})["id"]
            errors, written_before = [], device_written_bytes(mounted)
            for number in range(1, volumes + 1):
                has_given_up = all(len(camera.refusals) >= REFUSALS_MAX for camera in cameras)
                kills = has_given_up or number % VOLUMES_PER_KILL == 0
                for camera in cameras:
                    camera.clip_part = CLIP_PARTS[(number - 1) % len(CLIP_PARTS)]
                write(node, cameras, mib * MIB, kills)
                if kills:
                    errors.append(split_error(node, empty_bytes))
                elif number % VOLUMES_PER_KILL == 2:
                    run_retention(node, rule, cameras)
                if has_given_up:
                    break
            written_bytes = device_written_bytes(mounted) - written_before
            differing = sum(camera.count_differing(node) for camera in cameras)
        finally:
            node.kill()
    refusals = [refusal for camera in cameras for refusal in camera.refusals]
    stored_bytes = max(1, sum(camera.written_bytes for camera in cameras))
    print(
        f"| {kind} | {usable_bytes // MIB} | {sum(camera.uploads for camera in cameras):,} | {len(refusals)} "
        f"| {max(camera.longest_s for camera in cameras):.1f} | {differing} "
        f"| {statistics.median(errors):.1%} ({min(errors):.1%}–{max(errors):.1%}) "
        f"| {written_bytes / stored_bytes:.2f} |",
        flush=True,
    )
    for refusal in sorted(set(refusals)):
        print(f"{kind}: {refusal}", file=sys.stderr)
    return not refusals and not differing and max(errors) <= SPLIT_ERROR_MAX


def measure_whole_cameras(program: Path, kind: str, mib: int) -> bool:
    with volume(kind, mib) as mounted:
        node = Node(program, mounted)
        try:
            node.admin("PATCH", f"/admin/associations/{node.keys['AssociationKey']}", {"binDays": 7})
            names = [f"camera-{number}" for number in range(FILLING_CAMERAS)]
            client, numbers = node.ftp(), itertools.count()

            def upload() -> bool:
                number = next(numbers)
                path = f"{names[number % len(names)]}/{number}.jpg"
                try:
                    client.storbinary(f"STOR {path}", io.BytesIO(CONTENT[:PICTURE_BYTES]), MIB)
                except ftplib.error_temp:
                    return False
                return True

            for name in names:
                client.mkd(name)
            stored_count = sum(1 for _ in iter(upload, False))
            refused_count, waits_s = 0, []
            time.sleep(FULL_S)
            for _ in range(3):
                node.api("POST", "/api/delete", {"Filelist": [f"/{names.pop()}"]})
                time.sleep(NOTICE_S)
                for _ in range(stored_count // FILLING_CAMERAS // 2):
                    begun = time.monotonic()
                    refused_count += not upload()
                    waits_s.append(time.monotonic() - begun)
        finally:
            node.kill()
    print(f"| {kind} | {stored_count:,} | {len(waits_s):,} | {refused_count} | {max(waits_s):.1f} |", flush=True)
    return refused_count == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program filegrid")
    parser.add_argument("--filesystems", default="ext4,xfs,btrfs")
    parser.add_argument("--mib", type=int, default=1280, help="size of the volume")
    parser.add_argument("--volumes", type=int, default=20, help=f"times that it is written, from {VOLUMES_PER_KILL}")
    parser.add_argument("--pictures", action="store_true", help="send only pictures of 250 to 350 KB")
    parser.add_argument("--whole-cameras", action="store_true", help="delete cameras from a full volume instead")
    options = parser.parse_args()
    if options.whole_cameras:
        print("| filesystem | pictures that fit | later uploads | refused | longest upload, s |")
        print("|---|---:|---:|---:|---:|", flush=True)
        results = [measure_whole_cameras(options.program, kind, options.mib) for kind in options.filesystems.split(",")]
        return 0 if all(results) else 1
    if options.volumes < VOLUMES_PER_KILL:
        parser.error(f"--volumes must be at least {VOLUMES_PER_KILL}")
    print(
        "| filesystem | usable MiB | uploads | refused | longest upload, s | differing files | error of the split "
        "| bytes written/byte |"
    )
    print("|---|---:|---:|---:|---:|---:|---:|---:|", flush=True)
    results = [
        measure(options.program, kind, options.mib, options.volumes, options.pictures)
        for kind in options.filesystems.split(",")
    ]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
