#!/usr/bin/env python3
"""Measures the backups in a bucket, their cost for uploads, and a restore.

Fails if a backup does not become current, or if the restored node lacks files.
"""

import argparse
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from bucket_stores import BUCKET, GeneratedListing, MemoryStore, Reply
from buckets import STORED, TIMEOUT_S, USER, BucketNode, Table, Workplace, cpu_s_of, target_at

ROUNDS_PREFIX = ".filegrid/state/"
# A week with a change in each round, and a replaced file in each second.
WEEK_ROUNDS, WEEK_CONTENTS, SERIES_ROUNDS = 60_480, 604_800, 1250
CHANGES = 100
UPLOADS, UPLOAD_BYTES = 10_000, 4096
TINY_DIVISOR = 200
ALONE, WITH_ROUNDS, PROTECTED = CONTENDERS = ("mirror alone", "mirror with rounds", "protection alone")


def thread_cpu_s(node: BucketNode) -> dict[str, float]:
    """Returns the CPU time since the start by the names of threads, without their numbers."""
    times: dict[str, float] = defaultdict(float)
    for task in Path(f"/proc/{node.process.pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):
            times[re.sub(r"[-\d\s]+$", "", (task / "comm").read_text())] += cpu_s_of(task)
    total = node.cpu_s()
    return times | {"ended threads": max(0.0, total - sum(times.values())), "all": total}


def wait_until_saved(node: BucketNode) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not ((status := node.admin("GET", "/admin/backups"))["isCurrent"] and status["lastBackupAt"]):
        if any(target["error"] for target in status["targets"]) or time.monotonic() > deadline:
            raise RuntimeError(f"the backup does not become current: {status}")
        time.sleep(0.25)


def add_tenant(node: BucketNode) -> None:
    """Keeps backups away from the first tenant's targets, which receive them only while it is alone."""
    node.admin("POST", "/admin/associations", {"name": "second"})


def protect(node: BucketNode, store: MemoryStore) -> None:
    node.admin("POST", "/admin/targets", target_at(store.port) | {"protects": True})


@contextmanager
def measured_round(table: Table, row: str, node: BucketNode, store: MemoryStore) -> Iterator[None]:
    """Measures an action together with the backup that it causes."""
    node.take_peak_mib()
    cpu_s, before = node.cpu_s(), store.received_below(ROUNDS_PREFIX)
    yield
    node.wait_until_idle()
    wait_until_saved(node)
    node.wait_until_idle()
    sent = store.received_below(ROUNDS_PREFIX) - before
    table.add(row, {"bytes of rounds": sent, "CPU, s": node.cpu_s() - cpu_s, "peak MiB": node.take_peak_mib()})


def lose_and_restore(place: Workplace, node: BucketNode, store: MemoryStore) -> dict[str, float]:
    node.kill()
    key, log = shutil.copy(node.data / "secrets.key", place.disk), place.disk / "restore.log"
    shutil.rmtree(node.data)
    command = [str(place.program), "restore", f"--data={node.data}", f"--secrets-key={key}", f"--from=s3://{BUCKET}"]
    command += [f"--set={name}={value}" for name, value in target_at(store.port).items()]
    begun, peak_kib = time.monotonic(), 0
    with log.open("wb") as output:
        process = subprocess.Popen(command, env=place.variables(), stdout=output, stderr=output)
    # The peak that `wait4` reports would include this script with its store.
    while process.poll() is None:
        if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
            peak_kib = int(found[1])
        time.sleep(0.05)
    if process.returncode:
        raise RuntimeError(f"cannot restore: {log.read_text()[-2000:]}")
    restored = time.monotonic()
    node.start()
    node.ftp().close()
    times = {"command, s": restored - begun, "until the first login, s": time.monotonic() - begun}
    return times | {"command, peak MiB": peak_kib >> 10, "node, peak MiB": node.take_peak_mib()}


def show_threads(before: dict[str, float], columns: dict[str, dict[str, float]]) -> None:
    table, last = Table("CPU of the adoption, s"), list(columns.values())[-1]
    for name in sorted((name for name in last if last[name] > last["all"] / 500), key=lambda name: -last[name]):
        table.add(name, {column: times.get(name, 0.0) - before.get(name, 0.0) for column, times in columns.items()})
    table.show()


def restore(place: Workplace) -> None:
    for count in (place.scaled(100_000), place.scaled(1_000_000)):
        with GeneratedListing(STORED, count) as listing, MemoryStore() as store, place.node() as node:
            add_tenant(node)
            before = thread_cpu_s(node)
            node.attach(listing.port)
            threads = {f"{count:,} objects, until current": thread_cpu_s(node)}
            node.wait_until_idle()
            show_threads(before, threads | {"until idle": thread_cpu_s(node)})

            table = Table(f"{count:,} files")
            with measured_round(table, "full round", node, store):
                protect(node, store)
            with measured_round(table, f"{CHANGES} uploads and their round", node, store):
                place.upload(node.ports["sftp"], USER, CHANGES, UPLOAD_BYTES)
            table.show()

            table, association = Table("restore"), f"/admin/associations/{node.keys['AssociationKey']}"
            files = node.admin("GET", association)["usage"]["files"]
            table.add(f"{count:,} files", lose_and_restore(place, node, store))
            table.show()
            if (found := node.admin("GET", association)["usage"]["files"]) != files or files < count:
                raise RuntimeError(f"the restored node has {found} of {files} files")


def imitate_week(place: Workplace, association: str) -> dict[str, Reply]:
    """Returns the objects that a busy week leaves. A restore of a later state lists them, but reads none."""
    empty, begun_ms = Reply(200, b"", 'ETag: "0"\r\n'), int(time.time() - 7 * 86_400) * 1000
    rounds = (divmod(number, SERIES_ROUNDS) for number in range(place.scaled(WEEK_ROUNDS)))
    keys = [f"{ROUNDS_PREFIX}{association}/{begun_ms + 2 * series:015}/{number:08}" for series, number in rounds]
    versions = (begun_ms * 1000 + second * 1_000_000 for second in range(place.scaled(WEEK_CONTENTS)))
    keys += [f"{association}/.filegrid/contents/{version}-00000000" for version in versions]
    return dict.fromkeys(keys, empty)


def week(place: Workplace) -> None:
    count, table = place.scaled(1_000_000), Table("restore")
    with GeneratedListing(STORED, count) as listing, MemoryStore() as store, place.node() as node:
        add_tenant(node)
        node.attach(listing.port)
        protect(node, store)
        place.upload(node.ports["sftp"], USER, CHANGES, UPLOAD_BYTES)
        wait_until_saved(node)
        node.kill()
        newest, data = dict(store.objects), place.disk / "restored"
        command = [str(place.program), "restore", f"--data={data}", f"--secrets-key={node.data / 'secrets.key'}"]
        command += [
            f"--from=s3://{BUCKET}",
            *(f"--set={name}={value}" for name, value in target_at(store.port).items()),
        ]
        buckets = {"newest state": newest, "with a week": newest | imitate_week(place, node.keys["AssociationKey"])}
        for _ in range(place.rounds):
            for name, objects in buckets.items():
                store.objects, store.sorted_keys, begun = objects, sorted(objects), time.monotonic()
                report = subprocess.run(command, env=place.variables(), check=True, capture_output=True, text=True)
                table.add(name, {"objects": len(objects), "command, s": time.monotonic() - begun})
                if f": {count + CHANGES} files" not in report.stdout:
                    raise RuntimeError(f"the restore lacks files: {report.stdout}")
                shutil.rmtree(data)
    table.show()


def upload_once(place: Workplace, contender: str) -> dict[str, float]:
    count = place.scaled(UPLOADS)
    with MemoryStore() as store, place.node() as node:

        def wait_until_sent() -> None:
            if contender != PROTECTED:
                node.wait_until_current()
            if contender != ALONE:
                wait_until_saved(node)

        if contender == ALONE:
            add_tenant(node)
        if contender == PROTECTED:
            protect(node, store)
        else:
            target = node.api("POST", "/targets", target_at(store.port))["id"]
            node.mirror = f"/mirrors/{node.api('POST', '/mirrors', {'target': target})['id']}"
        wait_until_sent()
        os.sync()
        cpu_s = node.cpu_s()
        seconds = place.upload(node.ports["sftp"], USER, count, UPLOAD_BYTES)
        wait_until_sent()
        round_bytes = store.received_below(ROUNDS_PREFIX)
        if (round_bytes == 0) != (contender == ALONE) or len(store.objects) < count:
            raise RuntimeError(f"{contender}: {len(store.objects)} objects, and {round_bytes} bytes of rounds")
        cpu_us = (node.cpu_s() - cpu_s) * 1e6
        return {"files/s": count / seconds, "CPU µs/file": cpu_us / count, "round bytes/file": round_bytes // count}


def uploads(place: Workplace) -> None:
    table = Table("uploads of 4 KiB")
    for turn in range(place.rounds):
        first = turn % len(CONTENDERS)
        for contender in CONTENDERS[first:] + CONTENDERS[:first]:
            table.add(contender, upload_once(place, contender))
    table.show()


PARTS: dict[str, Callable[[Workplace], None]] = {"restore": restore, "week": week, "uploads": uploads}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the program filegrid")
    parser.add_argument("parts", nargs="*", help=f"some of {', '.join(PARTS)}; by default all")
    parser.add_argument("--loadtest", type=Path, help="the program loadtest; by default beside filegrid")
    parser.add_argument("--rounds", type=int, default=3, help="turns of each contender in the parts week and uploads")
    parser.add_argument("--tiny", action="store_true", help="one turn with few files, to check that the parts work")
    options = parser.parse_intermixed_args()
    if options.rounds < 1 or not set(options.parts) <= set(PARTS):
        parser.error(f"--rounds must be at least 1, and the parts are {', '.join(PARTS)}")
    loadtest = (options.loadtest or options.program.with_name("loadtest")).resolve()
    for program in (options.program.resolve(), loadtest):
        if not shutil.which(program):
            parser.error(f"cannot find the program {program}")
    rounds, divisor = (1, TINY_DIVISOR) if options.tiny else (options.rounds, 1)
    for part in options.parts or PARTS:
        with tempfile.TemporaryDirectory(prefix="filegrid-backups-") as disk:
            PARTS[part](Workplace(options.program.resolve(), loadtest, rounds, divisor, Path(disk)))


if __name__ == "__main__":
    main()
