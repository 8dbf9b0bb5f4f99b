"""Cells that measure the memory of connections and transfers, also the part that no budget counts."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

from .clients import Http, Request, connect, part
from .node import MIB
from .sizes import KIB, with_file
from .trial import Cell, Trial

# Free pages could hide an increase, and a huge page would count 2 MiB from its first byte.
VARIABLES = {"MIMALLOC_PURGE_DELAY": "0", "MIMALLOC_ALLOW_THP": "0"}
# Looks, a quarter of a second apart, at which the memory must not have fallen.
STEADY_COUNT = 6


def settled_bytes(trial: Trial) -> int:
    """Waits until the node's memory has stopped falling, and returns its minimum."""
    least, looks = trial.node.anonymous_bytes(), 0
    while looks < STEADY_COUNT:
        time.sleep(0.25)
        now = trial.node.anonymous_bytes()
        least, looks = min(least, now), 0 if now < least else looks + 1
    return least


def judge(trial: Trial, each_bytes: float, max_bytes: int) -> None:
    trial.outcomes[f"{each_bytes / KIB:.1f} KiB each"] += 1
    if each_bytes >= max_bytes:
        raise RuntimeError(f"each costs {each_bytes / KIB:.1f} KiB, and the limit is {max_bytes // KIB} KiB")


def held(begin: Callable[[Trial], object], count: int, max_bytes: int, trial: Trial) -> None:
    """Measures a second group of connections, because the first one also fills pools and caches."""
    sizes = []
    for _ in range(2):
        for _ in range(count):
            begin(trial)
        sizes.append(settled_bytes(trial))
    judge(trial, (sizes[1] - sizes[0]) / count, max_bytes)


def idle_http(trial: Trial) -> None:
    http = trial.http()
    http.send(Request("GET", "/.well-known/jwks.json"))
    http.reply().served()


def slow_upload(sent_bytes: int, trial: Trial) -> None:
    trial.http().send(trial.customer.upload([part("f", "slow", bytes(sent_bytes + KIB))]), withheld_bytes=KIB)


def stalled_download(trial: Trial) -> None:
    stream = connect(trial.node.ports["http"], is_slow=True)
    http = trial.cleanup.enter_context(closing(Http(stream)))
    http.send(trial.customer.get("/api/download/single?path=/f"))
    http.reply(reads_body=False).served()


def stalled_downloads(trial: Trial) -> None:
    with_file(trial.customer, bytes(64 * MIB))
    held(stalled_download, 16, 512 * KIB, trial)


def fast_upload(trial: Trial) -> None:
    request = trial.customer.upload([part("f", "fast", bytes(256 * MIB))])
    before = most = settled_bytes(trial)
    upload = threading.Thread(target=trial.send, args=[request])
    upload.start()
    while upload.is_alive():
        most = max(most, trial.node.anonymous_bytes())
        upload.join(0.005)
    judge(trial, most - before, 4 * MIB)


def cells() -> Iterator[Cell]:
    """Yields cells that each need a node of their own."""
    cell = partial(Cell, expected="KiB each", variables=VARIABLES)
    # A connection that keeps its buffer of 16 KiB exceeds this limit.
    yield cell("cost of a connection 20 KiB", "idle HTTP", run=partial(held, idle_http, 2000, 20 * KIB))
    idle_ftp = partial(Trial.ftp, logs_in=False)
    yield cell("cost of a connection 32 KiB", "idle FTP", run=partial(held, idle_ftp, 2000, 32 * KIB))
    # Below and above the size from which an upload is in a blob file, and after a fast beginning.
    for sent_bytes in (100_000, 400_000, 3_000_000):
        run = partial(held, partial(slow_upload, sent_bytes), 64, 256 * KIB)
        yield cell("cost of a slow upload 256 KiB", f"form, after {sent_bytes:,} bytes", run=run)
    yield cell("cost of a fast upload 4 MiB", "form", run=fast_upload, expected="HTTP 200")
    yield cell("cost of a download 512 KiB", "stalled HTTP", run=stalled_downloads)
