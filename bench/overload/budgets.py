"""Cells for what many unfinished requests hold together: the quota, and the budgets of memory."""

import ssl
import struct
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial

from .clients import Channel, Http, Request, Scp, Sftp, connect, part, push
from .node import MIB
from .sizes import KIB, listing, with_file
from .trial import Cell, Customer, Trial, form, tus

QUOTA_BYTES = 10 * MIB
# The 160 MiB of an association hold the buffers of 80 fast transfers.
TRANSFERS_COUNT = 800
TRANSFER_BYTES = 2 * MIB
CHANNELS_COUNT = 10

Upload = Callable[[Trial, int, bytes], None]


def http_uploads(request: Callable[[Customer, str, bytes], Request]) -> Upload:
    return lambda trial, count, content: trial.hold(count, lambda n: request(trial.customer, str(n), content))


def share_uploads(trial: Trial, count: int, content: bytes) -> None:
    url = trial.customer.share(["/in"], access="upload")
    trial.hold(count, lambda number: form(url, [part("f", str(number), content)], {}))


def ftp_uploads(trial: Trial, count: int, content: bytes) -> None:
    unfinished = []
    for number in trial.rounds(count):
        ftp = trial.ftp()
        data = trial.cleanup.enter_context(ftp.open_data())
        reply = ftp.command(f"STOR {number}")
        if reply.is_served:
            push(data, content)
            unfinished.append((ftp, data))
        else:
            trial.note(reply)
    trial.pause()
    for _, data in unfinished:
        data.close()
    for ftp, _ in unfinished:
        trial.note(ftp.reply())


def sftp_uploads(trial: Trial, count: int, content: bytes) -> None:
    sftp = trial.sftp()
    offsets = range(0, len(content), 128 * KIB)
    handles = []
    for number in trial.rounds(count):
        reply = sftp.open(str(number), Sftp.FOR_WRITING)
        if not reply.is_served:
            trial.note(reply)
            continue
        handles.append(reply.body)
        for offset in offsets:
            sftp.write(reply.body, offset, content[offset : offset + offsets.step])
        for _ in offsets:
            sftp.reply()  # A refused write also fails the close.
    trial.pause()
    for handle in handles:
        trial.note(sftp.call(Sftp.CLOSE, handle))


def scp_uploads(trial: Trial, count: int, content: bytes) -> None:
    unfinished = []
    for number in trial.rounds(count):
        if number % CHANNELS_COUNT == 0:
            transport = trial.ssh()
        scp = Scp(transport, "-t /")
        scp.reply().served()
        reply = scp.command(f"C0644 {len(content)} {number}")
        if reply.is_served:
            scp.send(content)
            unfinished.append(scp)
        else:
            trial.note(reply)
    trial.pause()
    for scp in unfinished:
        scp.send(b"\0")
        trial.note(scp.reply())


UPLOADS: dict[str, Upload] = {
    "form": http_uploads(lambda c, name, content: c.upload([part("f", name, content)])),
    "PUT": http_uploads(lambda c, name, content: c.dav("PUT", f"/{name}", content)),
    "tus": http_uploads(lambda c, name, content: tus("/api/uploads", name, len(content), c.login, content)),
    "share link": share_uploads,
    "FTP": ftp_uploads,
    "SFTP": sftp_uploads,
    "SCP": scp_uploads,
}


def quota(upload: Upload, trial: Trial) -> None:
    customer = trial.customer
    customer.admin("PATCH", f"/{customer.key}", {"maxBytes": QUOTA_BYTES})
    upload(trial, 25, bytes(QUOTA_BYTES * 10 // 25))
    stored_bytes = customer.admin("GET", f"/{customer.key}")["usage"]["bytes"]
    if stored_bytes > QUOTA_BYTES:
        raise RuntimeError(f"the node has stored {stored_bytes} bytes at a quota of {QUOTA_BYTES}")


def buffered_uploads(upload: Upload, trial: Trial) -> None:
    upload(trial, TRANSFERS_COUNT, bytes(TRANSFER_BYTES))


def http_downloads(listener: str, target: Callable[[Customer], str], trial: Trial) -> None:
    customer = with_file(trial.customer, bytes(16 * MIB))
    request = customer.get(target(customer))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    for _ in trial.rounds(TRANSFERS_COUNT):
        stream = connect(trial.node.ports[listener], is_slow=True)
        http = Http(tls.wrap_socket(stream) if listener == "https" else stream)
        trial.cleanup.enter_context(closing(http))
        http.send(request)
        if trial.note(http.reply(reads_body=False)).is_served:
            http.reader.read(512 * KIB)  # Buffers grow only for a client that reads.
    trial.pause()


def ftp_downloads(trial: Trial) -> None:
    with_file(trial.customer, bytes(16 * MIB))
    for _ in trial.rounds(TRANSFERS_COUNT):
        ftp = trial.ftp()
        data = trial.cleanup.enter_context(ftp.open_data(is_slow=True))
        if trial.note(ftp.command("RETR f")).is_served:
            with data.makefile("rb") as reader:
                reader.read(512 * KIB)
    trial.pause()


def ssh_downloads(way: str, trial: Trial) -> None:
    """Each channel of 160 connections requests more than the 1 MiB of replies that may wait for it."""
    with_file(trial.customer, bytes(16 * MIB))
    channels: list[Channel] = []  # paramiko closes a channel that nobody refers to.
    for _ in trial.rounds(160):
        transport = trial.ssh()
        # All channels begin first, because a stalled one also holds up the others of its connection.
        if way == "SCP":
            sources = [Scp(transport, "-f f") for _ in range(CHANNELS_COUNT)]
            for scp in sources:
                scp.send(b"\0")
                trial.note(scp.reply())
            for scp in sources:
                scp.send(b"\0")
            channels += sources
        else:
            sessions = [Sftp(transport) for _ in range(CHANNELS_COUNT)]
            handles = [trial.note(sftp.open("f", Sftp.FOR_READING)).body for sftp in sessions]
            for sftp, handle in zip(sessions, handles, strict=True):
                for index in range(8):
                    sftp.request(Sftp.READ, handle + struct.pack(">QI", index * 255 * KIB, 255 * KIB))
            channels += sessions
    trial.pause()


def unfinished(request: Callable[[Customer], Request], budget_bytes: int, customers_count: int, trial: Trial) -> None:
    customers = [Customer(trial.node) for _ in range(customers_count)]
    first = request(customers[0])
    requests = [replace(first, fields={**first.fields, **customer.login}) for customer in customers]
    trial.hold(10 * budget_bytes // len(first.body) + 1, lambda number: requests[number % customers_count])


LONG_DIRECTORY = "/".join(["d" * 250] * 15)
UNFINISHED: dict[str, Callable[[Customer], Request]] = {
    "JSON lists": partial(listing, "/api/delete", "Filelist", LONG_DIRECTORY, 4 * MIB - 8 * KIB),
    "forms with long names": lambda c: c.upload(part("f", f"{LONG_DIRECTORY}/{n}") for n in range(1000)),
    "forms with meta": lambda c: c.upload([part("meta", None, b'{"files":[]' + b" " * (4 * MIB - KIB) + b"}")]),
    "forms with small files": lambda c: c.upload(part("f", str(n), bytes(127 * KIB)) for n in range(4)),
}


def prepared_downloads(budget_bytes: int, customers_count: int, trial: Trial) -> None:
    customers = [Customer(trial.node) for _ in range(customers_count)]
    for customer in customers:
        customer.fill("d", 5000, name_bytes=250)
    for number in trial.rounds(10 * budget_bytes // (5000 * (768 + 2 * 250))):
        trial.send(customers[number % customers_count].post("/api/download/prepare", {"Filelist": ["/d"]}))
    trial.pause()


def archive(customer: Customer) -> str:
    customer.prepare(customer.dav("PUT", "/g"))
    return customer.share(["/f", "/g"])


def cells() -> Iterator[Cell]:
    for way, upload in UPLOADS.items():
        yield Cell("quota 10 MiB", way, "507|552|error", partial(quota, upload))
    for way, request in UNFINISHED.items():
        yield Cell("memory of requests 64 MiB", way, "200|503", partial(unfinished, request, 64 * MIB, 1))
    for way in ("JSON lists", "forms with long names"):
        yield Cell("memory of all requests 256 MiB", way, "503", partial(unfinished, UNFINISHED[way], 256 * MIB, 10))
    limit, served = "memory of buffers 160 MiB", "HTTP 20|FTP 150|FTP 226|ok"
    for way in ("form", "PUT", "tus", "FTP", "SFTP", "SCP"):
        yield Cell(limit, f"{way} uploads", served, partial(buffered_uploads, UPLOADS[way]))
    for listener in ("http", "https"):
        yield Cell(
            limit, f"{listener.upper()} downloads", served, partial(http_downloads, listener, lambda _: "/dav/f")
        )
    yield Cell(limit, "ZIP downloads, HTTPS", served, partial(http_downloads, "https", archive))
    yield Cell(limit, "FTP downloads", served, ftp_downloads)
    for way in ("SFTP", "SCP"):
        yield Cell(limit, f"{way} downloads", served, partial(ssh_downloads, way))


def lasting_cells() -> Iterator[Cell]:
    """Cells whose memory stays in use for ten minutes."""
    yield Cell("memory of ZIPs 256 MiB", "prepared downloads", "503", partial(prepared_downloads, 256 * MIB, 1))
    yield Cell("memory of all ZIPs 1 GiB", "prepared downloads", "503", partial(prepared_downloads, 1024 * MIB, 5))
