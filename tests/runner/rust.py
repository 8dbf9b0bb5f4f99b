"""Runs the tests of Cargo. A test with needs is marked `#[ignore = "needs ..."]`."""

import re
import subprocess
from pathlib import Path

from needs import Needs
from tally import Tally

CARGO = ["cargo", "test", "--locked", "--workspace", "--no-fail-fast"]


def query(workspace: Path, *options: str) -> str:
    """Returns what the test programs print for options that run no test."""
    command = [*CARGO, "--tests", "--", *options]
    done = subprocess.run(command, cwd=workspace, capture_output=True, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{done.stdout}{done.stderr}cannot list the tests")
    return done.stdout


def names(workspace: Path, *options: str) -> list[str]:
    """Lists tests. A name repeats if several test programs have it."""
    return re.findall(r"^(\S+): test$", query(workspace, "--list", *options), re.MULTILINE)


def obstacles(workspace: Path, tally: Tally) -> dict[str, str]:
    """Returns the reason for each test that cannot run."""
    ignored = names(workspace, "--ignored", tally.pattern)
    # Only a run prints the reasons.
    printed = query(workspace, "--exact", *ignored) if ignored else ""
    reasons = re.findall(r"^test (\S+)(?: - should panic)? \.\.\. ignored(?:, (.*))?$", printed, re.MULTILINE)
    return {name: obstacle for name, reason in reasons if (obstacle := tally.obstacle(Needs.parse(reason)))}


def run(workspace: Path, tally: Tally) -> None:
    """Runs the selected tests that can run, and counts all selected ones."""
    left_out = obstacles(workspace, tally)
    selected = []
    for name in names(workspace, tally.pattern):
        if name in left_out:
            tally.leave_out(name, left_out[name])
        else:
            selected.append(name)
    if not selected:
        return
    # Cargo repeats the command line after a failure, so it has the shorter list.
    choice = selected if tally.pattern else [f"--skip={name}" for name in left_out]
    execute(workspace, tally, len(selected), "--tests", "--", "--include-ignored", "--exact", *choice)
    if not tally.pattern:
        execute(workspace, tally, 0, "--doc")


def execute(workspace: Path, tally: Tally, expected: int, *options: str) -> None:
    """Runs Cargo and counts its results. Expected tests without a result have failed: their program has crashed."""
    passed = failed = 0
    command = [*CARGO, *options]
    with subprocess.Popen(command, cwd=workspace, stdout=subprocess.PIPE, text=True, errors="replace") as cargo:
        for line in cargo.stdout or ():
            print(line, end="", flush=True)
            if counts := re.search(r"test result: \w+\. (\d+) passed; (\d+) failed", line):
                passed += int(counts[1])
                failed += int(counts[2])
            elif failure := re.match(r"---- (.+) stdout ----", line):
                tally.fail(failure[1], count=0)
    tally.passed += passed
    tally.failed += failed
    if (silent := expected - passed - failed) > 0:
        tally.fail(f"{silent} tests without a result", silent)
    elif cargo.returncode and not failed:
        tally.fail(f"cargo test, with status {cargo.returncode}")
