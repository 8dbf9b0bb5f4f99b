"""Runs all tests whose needs this machine meets, and names the others as skipped. With CI set, those fail."""

import argparse
import os
import sys
import time

import packages
import rust
from needs import ROOT, TARGET, search_path
from tally import Tally

# Sizes of tests. Plain `cargo test` uses smaller ones. Many tests wait for timers, so a further thread fills the cores.
SIZES = {"FILEGRID_PARAMIKO_MIB": "256", "RUST_TEST_THREADS": str(len(os.sched_getaffinity(0)) + 1)}
LONG_SIZES = {"FILEGRID_SEEDS": "400", "FILEGRID_CRASH_ROUNDS": "100", "FILEGRID_HANDSHAKES": "5000"}


def main() -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(prog="tests/run")
    parser.add_argument("--long", action="store_true")
    parser.add_argument("pattern", nargs="?", default="")
    options = parser.parse_args()
    for name, size in (SIZES | LONG_SIZES if options.long else SIZES).items():
        os.environ.setdefault(name, size)
    os.environ["PATH"] = search_path()
    os.environ["CARGO_TARGET_DIR"] = str(TARGET)
    tally = Tally(options.pattern, is_long=options.long, is_strict=os.environ.get("CI", "") not in ("", "false", "0"))
    started = time.monotonic()
    rust.run(ROOT, tally)
    packages.run(tally)
    print(f"\nThe tests took {time.monotonic() - started:.0f} s.\n{tally.summary()}")
    return 0 if tally.is_success() else 1


if __name__ == "__main__":
    sys.exit(main())
