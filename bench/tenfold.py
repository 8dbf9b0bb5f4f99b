#!/usr/bin/env python3
"""Passes the limits of a node tenfold, by the ways that reach them, while the node has 1 GiB of memory.

Exits with 1 unless each request is refused or served, another association is served meanwhile, and the node lives.

Needs paramiko, which tests/runner/install.py installs, and 20 GiB of free disk space. The node has one shard. Its cap
is a control group without swap, which needs root. Without one, the program fails if the peak exceeds 1 GiB. Version 1
of control groups does not count the buffers of sockets.

A row has the seconds, the peak of the node's resident memory, the longest wait of another association for an upload and
a download, and the replies. Ten times a limit often exceeds another one first, which the reason in the row names. A row
that has not reached ten times its limit in time is marked SHORT. The rows "cost of" pass no limit: each measures the
memory of one idle connection or one transfer on a new node, and fails above the size in its name.

The program leaves out relaying, storage targets, the operator's API, and the numbers of connections and accounts.
"""

import argparse
import logging
import re
import resource
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from overload import budgets, costs, counts, paths, sessions, sizes
from overload.node import CAP_BYTES, MIB, Cap, Node, memory_cap
from overload.trial import Cell, Customer, Trial

# The cells of a group share a node. The second and third groups leave much behind, which would burden others.
GROUPS = [
    [*sizes.cells(), *paths.cells(), *sessions.cells(), *counts.cells(), *budgets.cells()],
    [*counts.tree_cells()],
    [*budgets.lasting_cells()],
    *([cell] for cell in costs.cells()),
]
INTERNAL_ERRORS = ("HTTP 500", "FTP 451")
# A cell that takes this much longer than its loops may is ended, even if the node keeps sending.
OVERTIME_S = 120


class Bystander:
    """A client of another association, which uploads and downloads a small file ten times a second."""

    def __init__(self, node: Node) -> None:
        self.customer = Customer(node)
        self.longest_s = 0.0
        self.fault = ""
        self.peak_bytes = 0

    def check(self) -> None:
        # A node that dies takes its peak along.
        self.peak_bytes = max(self.peak_bytes, self.customer.node.peak_bytes())
        start = time.monotonic()
        try:
            self.customer.prepare(self.customer.dav("PUT", "/small", b"content"))
            if self.customer.prepare(self.customer.get("/api/download/single?path=/small")).body != b"content":
                self.fault = "the bystander got other content"
        except (OSError, RuntimeError) as error:
            self.fault = f"the bystander is not served: {error}"
        self.longest_s = max(self.longest_s, time.monotonic() - start)

    @contextmanager
    def watching(self) -> Iterator[None]:
        self.longest_s, self.fault, self.peak_bytes = 0.0, "", 0
        self.customer.node.reset_peak()
        done = threading.Event()

        def watch() -> None:
            while not done.wait(0.1):
                self.check()

        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield
        finally:
            done.set()
            thread.join()
        self.check()


def attempt(cell: Cell, trial: Trial) -> str:
    """Runs a cell, and returns its fault or nothing."""
    signal.alarm(int(2 * trial.seconds) + OVERTIME_S)
    try:
        with trial.cleanup:
            cell.run(trial)
    except TimeoutError as error:
        return f"a request hangs ({str(error) or 'no reply'})"
    except Exception as error:
        return f"{type(error).__name__}: {error}"
    finally:
        signal.alarm(0)
    if any(outcome in INTERNAL_ERRORS for outcome in trial.outcomes):
        return "the node reports an internal error"
    if trial.factor > 1.1 and not any(re.search(cell.expected, outcome) for outcome in trial.outcomes):
        return f"the limit did not act: expected {cell.expected}"
    return ""


def run_cell(cell: Cell, node: Node, bystander: Bystander, seconds: float) -> tuple[bool, bool]:
    """Runs a cell and prints its row. Returns whether it has passed, and whether it has reached ten times its limit."""
    trial = Trial(node, seconds, bystander.check)
    start = time.monotonic()
    with bystander.watching():
        fault = attempt(cell, trial)
        elapsed_s = time.monotonic() - start
    fault = fault or bystander.fault
    if bystander.peak_bytes > CAP_BYTES:
        fault = "the node has used more than 1 GiB"
    if fault:
        # The sockets of a dying node close before its process ends.
        with suppress(subprocess.TimeoutExpired):
            status = node.process.wait(2)
            fault = "the node was killed, as for lack of memory" if status == -9 else f"the node ended with {status}"
    outcomes = ", ".join(name if count == 1 else f"{count} × {name}" for name, count in sorted(trial.outcomes.items()))
    reason = re.sub(r"(.{1,2}?)\1{7,}", r"\1…", " ".join(trial.reason.split()))
    print(
        f"{cell.limit:<34}{cell.way:<32}{elapsed_s:6.2f}{bystander.peak_bytes // MIB:6}{bystander.longest_s:7.2f}  "
        f"{outcomes}{f' ({reason[:70]})' if reason else ''}"
    )
    if trial.factor < 10:
        print(f"    SHORT: the time was enough for {trial.factor:.1f} times the limit")
    if fault:
        print(f"    FAILED: {fault[:300]}")
    return not fault, trial.factor >= 10


def run_group(cells: list[Cell], program: Path, cap: Cap, seconds: float) -> Iterator[tuple[bool, bool]]:
    """Runs cells on one node. After a failed cell the others get a new one."""
    remaining = cells[::-1]
    while remaining:
        with ExitStack() as cleanup:
            node = Node(program, cap, remaining[-1].variables)
            cleanup.callback(node.stop)
            bystander = Bystander(node)
            has_passed = True
            while remaining and has_passed:
                has_passed, is_tenfold = run_cell(remaining.pop(), node, bystander, seconds)
                yield has_passed, is_tenfold


def end_cell(*_: object) -> None:
    raise TimeoutError("the cell does not end")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="path of filegrid")
    parser.add_argument("words", nargs="*", help="run only cells whose limit or way contains one of these")
    parser.add_argument("--seconds", type=float, default=8, help="time for the loop of one cell (default: 8)")
    options = parser.parse_intermixed_args()
    words = [word.lower() for word in options.words] or [""]
    groups = [[c for c in cells if any(w in f"{c.limit} {c.way}".lower() for w in words)] for cells in GROUPS]
    if not any(groups):
        parser.error("no cell contains one of these words")

    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    logging.getLogger("paramiko").addHandler(logging.NullHandler())
    signal.signal(signal.SIGALRM, end_cell)
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    start = time.monotonic()
    results = []
    with memory_cap() as cap:
        print(f"{cap.description}\n\n{'limit':<34}{'way':<32}{'s':>6}{'MiB':>6}{'wait':>7}  outcomes (last reason)")
        for cells in groups:
            for result in run_group(cells, options.program, cap, options.seconds):
                results.append(result)
                sys.stdout.flush()
    failed_count = sum(not has_passed for has_passed, _ in results)
    short_count = sum(not is_tenfold for _, is_tenfold in results)
    print(f"\n{len(results)} cells in {time.monotonic() - start:.0f} s: {failed_count} failed, {short_count} short.")
    print(cap.description)
    return 1 if failed_count else 0


if __name__ == "__main__":
    sys.exit(main())
