"""Tools that the tests of packages share."""
import os
import re
import subprocess
import time
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DIST = Path(os.environ.get("FILEGRID_DIST", ROOT / "dist"))
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# Also contains files that the next run can use again.
WORK = ROOT / "target/package-tests"


def run(*command, **options):
    """Runs a command and returns its output. A failure shows it."""
    command = [str(part) for part in command]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, **options)
    if done.returncode:
        raise AssertionError(f"{' '.join(command)}: status {done.returncode}\n{done.stdout}")
    return done.stdout


def poll(condition, seconds=60):
    """Returns the first true result of a condition. A command that fails counts as false."""
    end = time.monotonic() + seconds
    while True:
        try:
            if result := condition():
                return result
        except (AssertionError, OSError) as error:
            if time.monotonic() > end:
                raise
            last = error
        else:
            last = "it is false"
        if time.monotonic() > end:
            raise AssertionError(f"the condition did not become true in {seconds} s: {last}")
        time.sleep(0.1)


def packages(pattern):
    """Returns the matching packages of the last build, if it has this version. DIST may also contain older ones."""
    sums = DIST / "SHA256SUMS"
    built = sums.read_text().split() if sums.exists() else []
    prefixes = (f"filegrid-{VERSION}-image-", f"filegrid-{VERSION}-linux-", f"filegrid_{VERSION.replace('-', '~')}_")
    return sorted(file for file in DIST.glob(pattern) if file.name in built and file.name.startswith(prefixes))


def package(pattern):
    """Returns the path of the only package with such a name."""
    found = packages(pattern)
    assert len(found) == 1, f"expected one {pattern} in dist/, found {found}; run packaging/build"
    return found[0]


def warnings(log):
    """Returns the lines of a log that a person should look at."""
    return re.findall(r".* (?:WARN|ERROR) .*", log)


class Network:
    """Network of a test machine: a namespace with its own ports."""

    def __init__(self, name):
        self.name = f"filegrid-{os.getpid()}-{name}"
        self.path = f"/run/netns/{self.name}"
        run("ip", "netns", "add", self.name)
        run("ip", "-n", self.name, "link", "set", "lo", "up")

    def connect(self, address, other, other_address):
        """Connects two machines directly."""
        run("ip", "-n", self.name, "link", "add", "eth0", "type", "veth", "peer", "eth0", "netns", other.name)
        for machine, own in [(self, address), (other, other_address)]:
            run("ip", "-n", machine.name, "address", "add", f"{own}/24", "dev", "eth0")
            run("ip", "-n", machine.name, "link", "set", "eth0", "up")

    def command(self, *command):
        return ["nsenter", f"--net={self.path}", *(str(part) for part in command)]

    def run(self, *command):
        return run(*self.command(*command))

    def close(self):
        run("ip", "netns", "delete", self.name)
