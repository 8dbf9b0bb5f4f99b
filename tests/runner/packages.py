"""Runs the tests in tests/packages. Each class has its needs in `NEEDS`."""

import os
import subprocess
import unittest
from collections.abc import Iterator

from needs import ROOT, TARGET, Needs
from tally import Tally


def flatten(suite: unittest.TestSuite) -> Iterator[unittest.TestCase]:
    """Returns the tests of nested suites."""
    for test in suite:
        yield from flatten(test) if isinstance(test, unittest.TestSuite) else [test]


def run(tally: Tally) -> None:
    """Runs the selected tests that can run, and counts all selected ones."""
    is_built = "FILEGRID_DIST" in os.environ
    if not is_built:
        # Not target/dist, where Cargo builds the profile of that name.
        os.environ["FILEGRID_DIST"] = str(TARGET / "packed")
        os.environ["FILEGRID_DIST_IS_DEBUG"] = "1"
    selected = []
    for test in flatten(unittest.TestLoader().discover(str(ROOT / "tests/packages"))):
        if tally.pattern not in test.id():
            continue
        # A module that cannot be imported becomes a test without needs, which fails with the cause.
        needs = Needs.parse(getattr(test, "NEEDS", "needs python3"))
        if obstacle := tally.obstacle(needs):
            tally.leave_out(test.id(), obstacle)
            continue
        selected.append(test)
        # Only tests of built packages name this program.
        if "dpkg-deb" in needs.names and not is_built:
            is_built = True
            build = ["packaging/build", "--output", os.environ["FILEGRID_DIST"], "--binaries", "target/debug"]
            if subprocess.run(build, cwd=ROOT, check=False).returncode:
                tally.fail(["packaging/build"], 1)
    if selected:
        execute(selected, tally)


def execute(tests: list[unittest.TestCase], tally: Tally) -> None:
    """Runs tests. One that skips itself has hidden a need, so only a success counts as passed."""
    passed = set()

    class Result(unittest.TestResult):
        def addSuccess(self, test: unittest.TestCase) -> None:
            passed.add(test.id())
            print(f"test {test.id()} ... ok", flush=True)

    print(f"\nrunning {len(tests)} tests of packages", flush=True)
    result = Result()
    unittest.TestSuite(tests).run(result)
    for test, cause in result.errors + result.failures + result.skipped:
        print(f"\ntest {test.id()} ... FAILED\n{cause}")
    failed = [test.id() for test in tests if test.id() not in passed]
    tally.passed += len(passed)
    tally.fail(failed, len(failed))
