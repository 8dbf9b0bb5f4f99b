#!/usr/bin/env python3
"""Measures the import of partners, the edit of a role with many accounts, and logins at a distant directory.

    bench/identities.py target/release/filegrid [ROUNDS]

It needs `openssl`, `ldapmodify` and the `slapd` that `tests/runner/install.py slapd` unpacks.
"""

import asyncio
import http.client
import json
import os
import platform
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from overload.node import Cap, Node

DEBIAN = Path(__file__).resolve().parent.parent / "target/debian"
BASE = "dc=example,dc=test"
PASSWORD = "a long password"
ROWS_COUNT = 1000
PEOPLE_COUNT = 200
ROUND_TRIP_S = 0.03

Figures = dict[str, list[float]]


class Association:
    """The association of a new node, with a token of its first API user."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.token = ""
        lines = dict(line.split(": ", 1) for line in node.log.read_text().splitlines() if "Key: " in line)
        self.token = self.call("POST /apiaccess/auth", lines)["token"]

    def send(self, request: str, body: object) -> tuple[int, bytes]:
        """Sends text as CSV, and anything else as JSON."""
        connection = http.client.HTTPConnection("127.0.0.1", self.node.ports["http"], timeout=120)
        is_csv = isinstance(body, str)
        fields = {"Authorization": f"Bearer {self.token}", "Content-Type": "text/csv" if is_csv else "application/json"}
        method, target = request.split()
        connection.request(method, target, str(body) if is_csv else json.dumps(body), fields)
        with connection.getresponse() as response:
            return response.status, response.read()

    def call(self, request: str, body: object) -> Any:
        status, reply = self.send(request, body)
        if status >= 300:
            raise RuntimeError(f"{request}: {status} {reply!r}")
        return json.loads(reply)

    def import_partners(self, first: int, password: str) -> float:
        """Returns the seconds for one file."""
        rows = "".join(f"p{number},p{number}@example.com,{password}\n" for number in range(first, first + ROWS_COUNT))
        start = time.monotonic()
        created = self.call("POST /ftpaccounts/import?role=partner", f"username,email,password\n{rows}")["created"]
        if len(created) != ROWS_COUNT:
            raise RuntimeError(f"the import has created {len(created)} accounts")
        return time.monotonic() - start

    def is_refused(self, name: str) -> bool:
        return self.send("POST /apiaccess/login", {"username": name, "password": PASSWORD})[0] != 200

    def cpu_s(self) -> float:
        tasks = Path(f"/proc/{self.node.process.pid}/task").glob("*/schedstat")
        return sum(int(task.read_text().split()[0]) for task in tasks) / 1e9

    def wait_until_idle(self) -> None:
        """Waits for the work that follows a response, such as the history."""
        before = -1.0
        while (now := self.cpu_s()) - before > 0.01:
            before = now
            time.sleep(1)


@contextmanager
def association(program: Path, **variables: str) -> Iterator[Association]:
    node = Node(program, Cap(None, ""), {"FILEGRID_SHARDS": "2", **variables})
    try:
        yield Association(node)
    finally:
        node.stop()


def measure_imports(program: Path, figures: Figures) -> None:
    with association(program) as tenant:
        figures["import of 1,000 partners who await an invitation, s"].append(tenant.import_partners(0, ""))
        figures["import of 1,000 partners with passwords, s"].append(tenant.import_partners(ROWS_COUNT, PASSWORD))


def measure_edit(program: Path, accounts_count: int, figures: Figures) -> None:
    """Measures the CPU time of one edit, and counts the refused logins of a member during a second one."""
    with association(program) as tenant, ThreadPoolExecutor() as threads:
        for first in range(0, accounts_count, ROWS_COUNT):
            tenant.import_partners(first, "")
        tenant.call("PATCH /ftpaccounts", {"Id": accounts_count // 2, "Password": PASSWORD})
        tenant.wait_until_idle()
        before_s = tenant.cpu_s()
        tenant.call("PATCH /roles/partner", {"deniedNames": ["*.exe"]})
        tenant.wait_until_idle()
        figures[f"edit of a role with {accounts_count:,} accounts, CPU s"].append(tenant.cpu_s() - before_s)
        edit = threads.submit(tenant.call, "PATCH /roles/partner", {"deniedNames": ["*.bat"]})
        refusals = []
        while not edit.done():
            refusals.append(tenant.is_refused(f"p{accounts_count // 2 - 1}"))
        edit.result()
        figures[f"logins during such an edit of {accounts_count:,}"].append(len(refusals))
        figures[f"refused logins during such an edit of {accounts_count:,}"].append(sum(refusals))


async def forward_late(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    loop = asyncio.get_running_loop()
    try:
        while data := await reader.read(1 << 16):
            loop.call_later(ROUND_TRIP_S / 2, writer.write, data)
    except ConnectionError:
        pass
    loop.call_later(ROUND_TRIP_S, writer.close)


def start_distant_proxy(port: int) -> int:
    """Returns a port that leads to `port` with the delay of a distant network."""
    listener = socket.create_server(("127.0.0.1", 0), backlog=PEOPLE_COUNT)

    async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The handshake of TCP.
        await asyncio.sleep(ROUND_TRIP_S)
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", port)
        await asyncio.gather(forward_late(reader, server_writer), forward_late(server_reader, writer))

    async def serve() -> None:
        await (await asyncio.start_server(relay, sock=listener)).serve_forever()

    threading.Thread(target=lambda: asyncio.run(serve()), daemon=True).start()
    return int(listener.getsockname()[1])


@contextmanager
def directory(home: Path) -> Iterator[int]:
    """Runs OpenLDAP with people in a nested group, and yields its port."""
    request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out certificate.pem -subj /CN=directory"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:false"]
    subprocess.run([*request.split(), *extensions], cwd=home, check=True, capture_output=True)
    lines = [f"include {DEBIAN}/etc/ldap/schema/{name}.schema" for name in ("core", "cosine", "inetorgperson")]
    lines += [f"modulepath {DEBIAN}/usr/lib/ldap", "moduleload back_mdb", "TLSCertificateFile certificate.pem"]
    lines += ["TLSCertificateKeyFile key.pem", "database mdb", "directory .", "dbnosync", f"suffix {BASE}"]
    lines += [f"rootdn cn=service,{BASE}", f'rootpw "{PASSWORD}"', "index objectClass,uid,member,entryUUID eq"]
    (home / "slapd.conf").write_text("\n".join(lines) + "\n")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    url = f"ldap://127.0.0.1:{port}"
    libraries = {"LD_LIBRARY_PATH": f"{DEBIAN}/usr/lib/{platform.machine()}-linux-gnu"}
    command = [f"{DEBIAN}/usr/sbin/slapd", "-d", "0", "-f", "slapd.conf", "-h", url]
    people = [f"uid=u{number},{BASE}" for number in range(PEOPLE_COUNT)]
    entries = [f"dn: {BASE}\nobjectClass: domain\ndc: example"]
    entries += [f"dn: {dn}\nobjectClass: inetOrgPerson\ncn: a\nsn: a\nuserPassword: {PASSWORD}" for dn in people]
    entries += [f"dn: cn=team,{BASE}\nobjectClass: groupOfNames" + "".join(f"\nmember: {dn}" for dn in people)]
    entries += [f"dn: cn=staff,{BASE}\nobjectClass: groupOfNames\nmember: cn=team,{BASE}\n"]
    with subprocess.Popen(command, cwd=home, env=os.environ | libraries) as server:
        try:
            time.sleep(1)
            add = ["ldapmodify", "-ax", "-H", url, "-D", f"cn=service,{BASE}", "-w", PASSWORD]
            subprocess.run(add, input="\n\n".join(entries), text=True, check=True, stdout=subprocess.DEVNULL)
            yield port
        finally:
            server.kill()


def measure_logins(program: Path, figures: Figures) -> None:
    with tempfile.TemporaryDirectory() as home, directory(Path(home)) as port:
        settings = {"FILEGRID_PROVIDER_NETWORKS": "127.0.0.1", "FILEGRID_OUTBOUND_CA": f"{home}/certificate.pem"}
        with association(program, **settings) as tenant, ThreadPoolExecutor(PEOPLE_COUNT) as threads:
            provider = {"name": "Company", "kind": "ldap", "urls": [f"ldap://127.0.0.1:{start_distant_proxy(port)}"]}
            provider |= {"baseDn": BASE, "bindDn": f"cn=service,{BASE}", "bindPassword": PASSWORD}
            rule = {"group": f"cn=staff,{BASE}", "role": "colleague", "chroot": "/home/{name}"}
            tenant.call("POST /providers", {**provider, "rules": [rule]})
            start = time.monotonic()
            refusals = sum(threads.map(tenant.is_refused, (f"u{number}" for number in range(PEOPLE_COUNT))))
            figures["first logins of 200 people at once, s"].append(time.monotonic() - start)
            figures["refused logins among them"].append(refusals)


def main() -> None:
    program = Path(sys.argv[1])
    figures: Figures = defaultdict(list)
    for _ in range(int(sys.argv[2]) if sys.argv[2:] else 3):
        measure_imports(program, figures)
        for accounts_count in (2_000, 20_000):
            measure_edit(program, accounts_count, figures)
        measure_logins(program, figures)
    print("| work | median | range |\n|---|---:|---:|")
    for name, values in figures.items():
        print(f"| {name} | {statistics.median(values):.3g} | {min(values):.3g} to {max(values):.3g} |")


if __name__ == "__main__":
    main()
