#!/usr/bin/env python3
"""Prints the licence notices of the code of others that the packaged programs contain."""

import importlib.util
import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import TypedDict

ROOT = Path(__file__).resolve().parent.parent
PROGRAMS = ["filegrid", "filegrid-meta", "filegridctl"]
TARGETS = ["x86_64-unknown-linux-musl", "aarch64-unknown-linux-musl"]
# Names of the files in which crates keep their licences, also those of bundled C libraries.
NOTICE_NAME = re.compile(r"((un)?licen[cs]e|copying|copyright|notice)([-._].*)?", re.IGNORECASE)
SOURCE_SUFFIXES = {".c", ".h", ".go", ".py", ".rs", ".sh"}
INTRODUCTION = """\
The programs of filegrid contain the Rust crates below, Rust's standard library (see rust-library.html), and in the
static packages the C library musl. The list gives the licence of each crate; the texts follow. The source of each
crate is published under its name and version on crates.io.
"""


class Crate(TypedDict):
    """Package in the output of `cargo metadata`."""

    name: str
    version: str
    license: str | None
    authors: list[str]
    source: str | None
    manifest_path: str


def output(*command: str) -> str:
    """Runs a command in the repository and returns its output."""
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def linked_crates() -> list[Crate]:
    """Returns the crates of others that the programs link, without those that only run during the build."""
    options = [*(f"--package={program}" for program in PROGRAMS), *(f"--target={target}" for target in TARGETS)]
    tree = output("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *options)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    platforms = [f"--filter-platform={target}" for target in TARGETS]
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", *platforms))
    crates: list[Crate] = metadata["packages"]
    return [crate for crate in crates if crate["source"] and (crate["name"], crate["version"]) in linked]


def notice_files(crate: Crate) -> list[Path]:
    """Returns the files of a crate that contain a licence or a notice."""
    files = Path(crate["manifest_path"]).parent.rglob("*")
    named = [file for file in files if NOTICE_NAME.fullmatch(file.name) or file.parent.name.lower() == "licenses"]
    return sorted(file for file in named if file.is_file() and file.suffix not in SOURCE_SUFFIXES)


def standard_texts(crate: Crate) -> list[str]:
    """Returns the licences that a crate names: Rust's copy of each, or else the address of its text."""
    if not crate["license"]:
        sys.exit(f"cannot find the licence of {crate['name']}: the crate neither ships nor names one")
    directory = Path(output("rustc", "--print", "sysroot").strip()) / "share/doc/rust/licenses"
    names = [name for name in re.findall(r"[\w.-]+", crate["license"]) if name not in ("AND", "OR", "WITH")]
    copies = {file.stem: file for file in directory.iterdir()}
    address = "Copyright the authors of the crate. The licence is at https://spdx.org/licenses/{}.html"
    return [copies[name].read_text() if name in copies else address.format(name) for name in names]


def musl_notice() -> Path | None:
    """Returns the notice of musl, which comes with the compiler that links the static programs."""
    zig = importlib.util.find_spec("ziglang")
    return Path(zig.origin).parent / "lib/libc/musl/COPYRIGHT" if zig and zig.origin else None


def main() -> None:
    """Prints the list of crates, and then each text once, below the crates to which it applies."""
    users: dict[str, list[str]] = defaultdict(list)
    print(INTRODUCTION)
    for crate in linked_crates():
        title = f"{crate['name']} {crate['version']}"
        authors = f"; by {', '.join(crate['authors'])}" if crate["authors"] else ""
        print(f"{title}: {crate['license'] or 'see its text'}{authors}")
        for text in [file.read_text(errors="replace") for file in notice_files(crate)] or standard_texts(crate):
            users[text.strip()].append(title)
    if musl := musl_notice():
        users[musl.read_text().strip()].append("musl")
    for text, titles in users.items():
        print(f"\n{'=' * 80}\n{', '.join(dict.fromkeys(titles))}\n{'=' * 80}\n\n{text}")


if __name__ == "__main__":
    main()
