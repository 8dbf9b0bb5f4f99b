#!/usr/bin/env python3
"""Installs the programs that meet the given needs of tests, or all programs. docs/testing.md lists the places.

Leaves out what needs a missing package manager or missing rights. The runner then skips the tests with these needs.
"""

import functools
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from needs import ROOT, TARGET, is_present, output_of, search_path

REQUIREMENTS = ROOT / "tests/runner/requirements.txt"
NPM_MANIFEST = ROOT / "tests/runner/package.json"
CLAMAV_LIBRARY = "/usr/share/doc/libclamav12/copyright"
SAMBA_SCHEMA = "/usr/share/samba/setup/provision.ldif"
PROFTPD_TLS = str(TARGET / "debian/usr/lib/proftpd/mod_tls.so")

# Debian packages for the system, by a program or a file that each contains. None of them starts a service.
SYSTEM = {
    **{name: name for name in ["cadaver", "curl", "file", "git", "lftp", "litmus", "mmdebstrap", "oathtool"]},
    **{name: name for name in ["faketime", "openssl", "runc", "skopeo", "sq", "sshfs", "strace", "unzip", "zip"]},
    **{name: name for name in ["busybox", "ffmpeg", "fscrypt"]},
    **dict.fromkeys(["scp", "sftp", "ssh", "ssh-keygen", "ssh-keyscan"], "openssh-client"),
    **dict.fromkeys(["java", "javac"], "default-jdk-headless"),
    **dict.fromkeys(["ncftpget", "ncftpput"], "ncftp"),
    "7z": "p7zip-full",
    # It takes half the CPU time of the whole browser.
    "chromium-headless-shell": "chromium-headless-shell",
    "fusermount3": "fuse3",
    "go": "golang-go",
    "gpg": "gnupg",
    "ip": "iproute2",
    "btrfs": "btrfs-progs",
    "chattr": "e2fsprogs",
    "fsfreeze": "util-linux",
    "ldapmodify": "ldap-utils",
    "mkfs.btrfs": "btrfs-progs",
    "mkfs.exfat": "exfatprogs",
    "mkfs.ext4": "e2fsprogs",
    "mount.davfs": "davfs2",
    "mount.exfat-fuse": "exfat-fuse",
    "pgrep": "procps",
    "php": "php-cli",
    "samba": "samba-ad-dc",
    SAMBA_SCHEMA: "samba-ad-provision",
    "sshd": "openssh-server",
    "strip": "binutils",
    "systemd-nspawn": "systemd-container",
    CLAMAV_LIBRARY: "libclamav12",
}
# Debian packages for target/debian. Installed in the system, the servers among them would start as services.
UNPACKED = {
    **{name: name for name in ["nginx", "pebble", "pure-ftpd", "rclone", "shellcheck", "umoci", "vsftpd"]},
    "slapd": "slapd",
    "clamd": "clamav-daemon",
    "haproxy": "haproxy",
    "jsch": "libjsch-java",
    "phpseclib": "php-phpseclib",
    "proftpd": "proftpd-core",
    "promtool": "prometheus",
    "pure-pw": "pure-ftpd-common",
    **dict.fromkeys(["psftp", "puttygen"], "putty-tools"),
    "qemu-aarch64-static": "qemu-user-static",
    "tinyproxy": "tinyproxy-bin",
    PROFTPD_TLS: "proftpd-mod-crypto",
}
# Packages of conda-forge, for which Debian has no equivalent.
CONDA = {
    **{name: [name] for name in ["actionlint", "cargo-deny", "cargo-nextest", "docker-compose", "etcd", "garage"]},
    "kube-apiserver": ["kubernetes-server"],
    "kubectl": ["kubernetes-client"],
    "minio": ["minio-server"],
    **{name: ["nodejs=26"] for name in ["node", "npm"]},
    "rclone-current": ["rclone=1.73"],
    # The provider is installed in target/conda/plugins.
    "tofu": ["opentofu", "terraform-provider-restapi"],
    "weed": ["seaweedfs"],
}
# Further programs and files without which a need is useless.
IMPLIED = {
    "checkout": ["git"],
    "clamd": [CLAMAV_LIBRARY],
    # Only tests of built packages name this program.
    "dpkg-deb": ["strip"],
    "history": ["git"],
    "netns": ["ip"],
    "proftpd": [PROFTPD_TLS],
    # Without the version of Debian, PATH would lead the other tests to this one.
    "rclone-current": ["rclone"],
    "samba": [SAMBA_SCHEMA],
    "slapd": ["ldapmodify"],
    "sshd": ["ssh"],
}


def run(*command: str | Path, cwd: Path = ROOT) -> None:
    """Runs a command, and ends this program if the command fails."""
    if subprocess.run(command, cwd=cwd, check=False).returncode:
        sys.exit(f"cannot install what the tests need: `{' '.join(map(str, command))}` failed")


def as_root(*command: str) -> list[str]:
    """Returns a command that runs with the rights of root."""
    return [*command] if os.geteuid() == 0 else ["sudo", *command]


def missing_packages(table: dict[str, str], needs: set[str]) -> list[str]:
    """Returns the packages of the needs that are in the table and not on this machine."""
    return sorted({table[need] for need in needs & table.keys() if not is_present(need)})


@functools.cache
def update_apt() -> bool:
    """Updates the lists of apt once. Returns false without apt, or without the right to use it."""
    if not is_present("apt-get") or output_of(*as_root("true")) is None:
        return False
    run(*as_root("apt-get", "update", "-q"))
    return True


def install_in_system(packages: list[str]) -> None:
    """Installs Debian packages."""
    if not packages:
        return
    print("Installing Debian packages:", *packages, flush=True)
    if not update_apt():
        print("Cannot install them: this needs apt-get, and root or sudo", file=sys.stderr)
        return
    if "openssh-server" in packages:
        # The tests start servers of their own. This file keeps the server of the system from opening port 22.
        run(*as_root("install", "-D", "/dev/null", "/etc/ssh/sshd_not_to_be_run"))
    if "samba-ad-dc" in packages:
        # Samba finds its modules only in the system. Masked units keep it from serving there.
        run(*as_root("mkdir", "-p", "/etc/systemd/system"))
        for unit in ["nmbd", "samba-ad-dc", "smbd", "winbind"]:
            if not is_present(f"/lib/systemd/system/{unit}.service"):
                run(*as_root("ln", "-sf", "/dev/null", f"/etc/systemd/system/{unit}.service"))
    command = ["env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "-yq", "--no-install-recommends"]
    run(*as_root(*command, *packages))


def unpack(packages: list[str]) -> None:
    """Unpacks Debian packages in target/debian."""
    if not packages:
        return
    # The present lists may do for a user without rights.
    if not update_apt() and output_of("apt-get", "download", "-qq", "--print-uris", *packages) is None:
        print("Cannot download", *packages, "without apt-get and its lists of packages", file=sys.stderr)
        return
    # From Debian 13 on, promtool has a package of its own.
    if "Package:" in (output_of("apt-cache", "show", "promtool") or ""):
        packages = ["promtool" if package == "prometheus" else package for package in packages]
    directory = TARGET / "debian"
    directory.mkdir(parents=True, exist_ok=True)
    run("apt-get", "download", "-q", *packages, cwd=directory)
    for file in directory.glob("*.deb"):
        run("dpkg-deb", "--extract", file, directory)
        file.unlink()


def install_libraries(needs: set[str]) -> None:
    """Installs the libraries that unpacked servers lack. Their names differ between releases of Debian."""
    for need in sorted(needs & {"haproxy", "proftpd", "pure-ftpd", "slapd", "vsftpd"}):
        program = shutil.which(need)
        if program and "not found" in (output_of("ldd", program) or ""):
            listed = output_of("apt-cache", "depends", UNPACKED[need]) or ""
            libraries = re.findall(r"^ *Depends: (lib.*[0-9].*)", listed, re.MULTILINE)
            # Only absent packages, which have no list of files: installing a present one would upgrade it.
            install_in_system(
                [name for name in libraries if not any(Path("/var/lib/dpkg/info").glob(f"{name}:*.list"))]
            )


def python_requirements() -> dict[str, str]:
    """Returns the requirement that meets each need."""
    lines = re.findall(r"^(\w\S+) +# (.*)", REQUIREMENTS.read_text(), re.MULTILINE)
    return {need: requirement for requirement, needs in lines for need in needs.split(", ")}


def npm_requirements() -> dict[str, str]:
    """Returns the name and the range of versions that meet each need."""
    ranges = json.loads(NPM_MANIFEST.read_text())["dependencies"]
    return {f"npm:{name}": f"{name}@{versions}" for name, versions in ranges.items()}


def to_install(record: Path, known: Iterable[str], wanted: set[str]) -> list[str]:
    """Returns nothing if the record lists all wanted packages, or else those and the recorded ones.

    A package manager that gets both can choose versions that fit together.
    """
    installed = set(record.read_text().split() if record.exists() else ()) & set(known)
    return [] if wanted <= installed else sorted(wanted | installed)


def install_python_packages(needs: set[str]) -> None:
    """Installs packages of PyPI in target/python."""
    table, record = python_requirements(), TARGET / "python/installed.txt"
    if not (packages := to_install(record, table.values(), {table[need] for need in needs & table.keys()})):
        return
    if output_of("python3", "-c", "import ensurepip") is None:
        install_in_system(["python3-venv"])
    if output_of("python3", "-c", "import ensurepip") is not None:
        print("Installing Python packages:", *packages, flush=True)
        if not is_present(str(record.parent / "bin/pip")):
            run(sys.executable, "-m", "venv", record.parent)
        run(record.parent / "bin/python3", "-m", "pip", "install", "-q", *packages)
        record.write_text("\n".join(packages))


def install_npm_packages(needs: set[str]) -> None:
    """Installs packages of npm in target/npm."""
    table, record = npm_requirements(), TARGET / "npm/installed.txt"
    if not (packages := to_install(record, table.values(), {table[need] for need in needs & table.keys()})):
        return
    if is_present("npm"):
        print("Installing npm packages:", *packages, flush=True)
        record.parent.mkdir(parents=True, exist_ok=True)
        ranges = dict(package.rsplit("@", 1) for package in packages)
        (record.parent / "package.json").write_text(json.dumps({"private": True, "dependencies": ranges}))
        run("npm", "install", "--no-audit", "--no-fund", "--no-package-lock", "--prefix", record.parent)
        record.write_text("\n".join(packages))


def install_conda_packages(needs: set[str]) -> None:
    """Installs packages of conda-forge in target/conda, if this machine has micromamba."""
    record, known = TARGET / "conda/installed.txt", [name for names in CONDA.values() for name in names]
    # The provider of OpenTofu is no program, so a tofu of the system does not replace these packages.
    absent = [need for need in needs & CONDA.keys() if need == "tofu" or not is_present(need)]
    packages = to_install(record, known, {name for need in absent for name in CONDA[need]})
    if packages and is_present("micromamba"):
        print("Installing conda-forge packages:", *packages, flush=True)
        verb = "install" if (record.parent / "conda-meta").is_dir() else "create"
        run("micromamba", verb, "-yq", "-p", record.parent, "-c", "conda-forge", *packages)
        record.write_text("\n".join(packages))


def install(names: Iterable[str]) -> None:
    """Installs what is missing to meet these needs. PATH must be that of `search_path`."""
    implied = IMPLIED | {need: ["npm"] for need in npm_requirements()}
    needs = {need for name in names for need in [name, *implied.get(name, [])]}
    install_in_system(missing_packages(SYSTEM, needs))
    unpack(missing_packages(UNPACKED, needs))
    install_libraries(needs)
    install_python_packages(needs)
    install_conda_packages(needs)
    install_npm_packages(needs)


if __name__ == "__main__":
    os.environ["PATH"] = search_path()
    install(sys.argv[1:] or [*SYSTEM, *UNPACKED, *CONDA, *python_requirements(), *npm_requirements()])
