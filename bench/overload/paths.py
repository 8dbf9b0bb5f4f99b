"""Cells for the length and depth of paths, by each request that creates one."""

import json
from collections.abc import Callable, Iterator
from functools import partial

from .clients import Reply, Request, Scp, Sftp, part, string
from .sizes import with_file
from .trial import Cell, Customer, Trial, form, tus

# The first path of a pair also exceeds other limits, such as that of a head. The second one exceeds only its own.
PATHS = {
    "path name 255 bytes": ["n" * 2550],
    "path 4,096 bytes": ["/".join(["n" * 255] * 160), "/".join(["n" * 255] * 19)],
    "path 256 levels": ["/".join("d" * 2560), "/".join("d" * 2040)],
}


def mapped(customer: Customer, path: str) -> Request:
    meta = json.dumps({"files": [{"field": "f", "path": path}]}).encode()
    return customer.upload([part("meta", None, meta), part("f", "f")])


HTTP_WAYS: dict[str, Callable[[Customer, str], Request]] = {
    "REST mkdir": lambda c, path: c.post("/api/mkdir", {"Params": path}),
    "REST form": lambda c, path: c.upload([part("f", path)]),
    "REST meta": mapped,
    "REST move": lambda c, path: with_file(c).post("/api/move", {"Movelist": [{"from": "/f", "to": path}]}),
    "REST copy": lambda c, path: with_file(c).post("/api/copy", {"Copylist": [{"from": "/f", "to": path}]}),
    "tus": lambda c, path: tus("/api/uploads", path, 1, c.login, b"a"),
    "share link": lambda c, path: form(c.share(["/in"], access="upload"), [part("f", path)], {}),
    "signed link": lambda c, path: form(c.link("upload", ["/in"]), [part("f", path)], {}),
    "WebDAV PUT": lambda c, path: c.dav("PUT", f"/{path}", b"a"),
    "WebDAV MKCOL": lambda c, path: c.dav("MKCOL", f"/{path}"),
    "WebDAV MOVE": lambda c, path: with_file(c).dav("MOVE", "/f", Destination=f"/dav/{path}"),
}


def ftp_store(trial: Trial, path: str) -> Reply:
    ftp = trial.ftp()
    with ftp.open_data():
        reply = ftp.command(f"STOR {path}")
    return ftp.reply() if reply.is_served else reply


def ftp_rename(trial: Trial, path: str) -> Reply:
    with_file(trial.customer)
    ftp = trial.ftp()
    ftp.command("RNFR f").served()
    return ftp.command(f"RNTO {path}")


def sftp_store(trial: Trial, path: str) -> Reply:
    sftp = trial.sftp()
    reply = sftp.open(path, Sftp.FOR_WRITING)
    return sftp.call(Sftp.CLOSE, reply.body) if reply.is_served else reply


def sftp_rename(trial: Trial, path: str) -> Reply:
    with_file(trial.customer)
    return trial.sftp().call(Sftp.RENAME, string("f") + string(path))


def scp_store(trial: Trial, path: str) -> Reply:
    scp = Scp(trial.ssh(), f"-t {path}")
    reply = scp.reply()
    for message in (b"C0644 0 f\n", b"\0"):
        if reply.is_served:
            scp.send(message)
            reply = scp.reply()
    return reply


SESSION_WAYS: dict[str, Callable[[Trial, str], Reply]] = {
    "FTP MKD": lambda trial, path: trial.ftp().command(f"MKD {path}"),
    "FTP STOR": ftp_store,
    "FTP RNTO": ftp_rename,
    "SFTP MKDIR": lambda trial, path: trial.sftp().call(Sftp.MKDIR, string(path) + Sftp.NO_ATTRIBUTES),
    "SFTP OPEN": sftp_store,
    "SFTP RENAME": sftp_rename,
    "SCP": scp_store,
}


def by_request(request: Callable[[Customer, str], Request], paths: list[str], trial: Trial) -> None:
    for path in paths:
        trial.send(request(trial.customer, path))


def by_session(create: Callable[[Trial, str], Reply], paths: list[str], trial: Trial) -> None:
    for path in paths:
        trial.note(create(trial, path))


def descend_by_ftp(name: str, count: int, trial: Trial) -> None:
    ftp = trial.ftp()
    for _ in trial.rounds(count):
        trial.note(ftp.command(f"MKD {name}"))
        ftp.command(f"CWD {name}")


def descend_by_scp(name: str, count: int, trial: Trial) -> None:
    scp = Scp(trial.ssh(), "-r -t /")
    scp.reply().served()
    for _ in trial.rounds(count):
        if trial.note(scp.command(f"D0755 0 {name}")).outcome == "closed":
            return


def chain_by_moves(way: str, name: str, count: int, trial: Trial) -> None:
    """Moves a tree to the end of another one, 20 times. Each path in a request is within the limits."""
    customer = trial.customer
    branch = "/".join([name] * (count // 20))
    customer.prepare(customer.post("/api/mkdir", {"Params": f"/0/{branch}"}))
    for number in trial.rounds(20):
        source, parent = f"/{number}", f"/{number + 1}/{branch}"
        customer.prepare(customer.post("/api/mkdir", {"Params": parent}))
        pair = [{"from": source, "to": f"{parent}/x"}]
        if way == "REST move":
            trial.send(customer.post("/api/move", {"Movelist": pair}))
        elif way == "REST copy":
            trial.send(customer.post("/api/copy", {"Copylist": pair}))
        elif way == "FTP RNTO":
            ftp = trial.ftp()
            ftp.command(f"RNFR {source}").served()
            trial.note(ftp.command(f"RNTO {parent}/x"))
        elif way == "SFTP RENAME":
            trial.note(trial.sftp().call(Sftp.RENAME, string(source) + string(f"{parent}/x")))
        else:
            trial.send(customer.dav(way.split()[1], source, Destination=f"/dav{parent}/x"))


def cells() -> Iterator[Cell]:
    refused = "HTTP 4|FTP 5|error|closed"
    for limit, paths in PATHS.items():
        for way, request in HTTP_WAYS.items():
            yield Cell(limit, way, refused, partial(by_request, request, paths))
        for way, create in SESSION_WAYS.items():
            yield Cell(limit, way, refused, partial(by_session, create, paths))
    for limit, name, count in (("path 4,096 bytes", "n" * 255, 160), ("path 256 levels", "d", 2560)):
        yield Cell(limit, "FTP CWD, in steps", refused, partial(descend_by_ftp, name, count))
        yield Cell(limit, "SCP, in steps", refused, partial(descend_by_scp, name, count))
        for way in ("REST move", "REST copy", "WebDAV MOVE", "WebDAV COPY", "FTP RNTO", "SFTP RENAME"):
            yield Cell(limit, f"{way}, in steps", refused, partial(chain_by_moves, way, name, count))
