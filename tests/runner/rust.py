"""Runs the tests of Cargo. A test with needs is marked `#[ignore = "needs ..."]`."""

import re
import subprocess
from collections import Counter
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
    execute(workspace, tally, selected, "--tests", "--", "--include-ignored", "--exact", *choice)
    if not tally.pattern:
        execute(workspace, tally, [], "--doc")


def execute(workspace: Path, tally: Tally, expected: list[str], *options: str) -> None:
    """Runs Cargo and counts its results. A test of a program that has crashed counts as failed."""
    passed = failed = 0
    unconfirmed = Counter(expected)
    command = [*CARGO, *options]
    with subprocess.Popen(command, cwd=workspace, stdout=subprocess.PIPE, text=True, errors="replace") as cargo:
        for line in cargo.stdout or ():
            print(line, end="", flush=True)
            # The output of clients can split the line of a test, so these lines only supply the names.
            if result := re.search(r"test (\S+)(?: - should panic)? \.\.\. ok", line):
                unconfirmed[result[1]] -= 1
            elif counts := re.search(r"test result: \w+\. (\d+) passed; (\d+) failed", line):
                passed += int(counts[1])
                failed += int(counts[2])
    tally.passed += passed
    if failures := max(failed, len(expected) - passed, int(cargo.returncode != 0)):
        tally.fail(sorted(unconfirmed.elements()) or [f"cargo test {options[0]}"], failures)
