"""Runs the tests in tests/packages. Each class has its needs in `NEEDS`."""

import os
import subprocess
import sys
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
    selected = unittest.TestSuite()
    for test in flatten(unittest.TestLoader().discover(str(ROOT / "tests/packages"))):
        if tally.pattern not in test.id():
            continue
        # A module that cannot be imported becomes a test without needs, which fails with the cause.
        needs = Needs.parse(getattr(test, "NEEDS", "needs python3"))
        if obstacle := tally.obstacle(needs):
            tally.leave_out(test.id(), obstacle)
            continue
        selected.addTest(test)
        # Only tests of built packages name this program.
        if "dpkg-deb" in needs.names and not is_built:
            is_built = True
            build = ["packaging/build", "--output", os.environ["FILEGRID_DIST"], "--binaries", "target/debug"]
            if subprocess.run(build, cwd=ROOT, check=False).returncode:
                tally.fail("packaging/build")
    if not selected.countTestCases():
        return
    result = unittest.TextTestRunner(stream=sys.stdout, verbosity=2).run(selected)
    # A test that skips itself has hidden a need.
    faults = {test.id().split()[0] for test, _ in result.errors + result.failures + result.skipped}
    for name in sorted(faults):
        tally.fail(name)
    tally.passed += max(result.testsRun - len(faults), 0)
