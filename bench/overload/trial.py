"""One run of one cell: its customer, its connections, and the outcomes of its requests."""

import base64
import json
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

import paramiko  # type: ignore[import-untyped]

from .clients import FORM, FORM_END, HANG_S, Fields, Ftp, Http, Reply, Request, Sftp, connect, exchange, part, push
from .node import Node

SCOPES = (
    "file.create file.read file.list file.rename file.delete ftpaccount.create link.create share.manage "
    "event.read webhook.manage retention.manage"
)
PASSWORD = "ten times too much"
JSON = {"Content-Type": "application/json"}
TUS = {"Tus-Resumable": "1.0.0"}
TUS_BODY = {"Content-Type": "application/offset+octet-stream"}
PARALLEL_COUNT = 50


def form(target: str, parts: Iterable[bytes], fields: Fields) -> Request:
    return Request("POST", target, {**fields, **FORM}, b"".join([*parts, FORM_END]))


def tus(target: str, path: str, length: int, fields: Fields, body: bytes = b"") -> Request:
    """Returns the request that creates a resumable upload, with its first bytes."""
    metadata = f"filename Zg==,relativePath {base64.b64encode(path.encode()).decode()}"
    own = {**TUS, **(TUS_BODY if body else {}), "Upload-Length": length, "Upload-Metadata": metadata}
    return Request("POST", target, {**own, **fields}, body)


class Customer:
    """A new association with an API user. Most methods return requests in its name."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.key: str = self.admin("POST", "", {"name": "tenfold"})["associationKey"]
        self.admin("GET", f"/{self.key}?wait=10")
        self.login = self.add_user("/")

    def add_user(self, root: str) -> dict[str, str]:
        """Creates an API user, and returns the header field with its token."""
        user = self.admin("POST", f"/{self.key}/users", {"scopes": SCOPES, "root": root})
        keys = {name: user[name] for name in ("associationKey", "accessKey", "secretKey")}
        token = self.prepare(Request("POST", "/apiaccess/auth", JSON, json.dumps(keys).encode())).json()["token"]
        return {"Authorization": f"Bearer {token}"}

    def admin(self, method: str, target: str, value: object = None) -> Any:
        fields = {**JSON, "Authorization": f"Bearer {self.node.operator_token}"}
        body = b"" if value is None else json.dumps(value).encode()
        request = Request(method, f"/admin/associations{target}", fields, body)
        return exchange(self.node.ports["admin"], request).json()

    def prepare(self, request: Request) -> Reply:
        """Sends a request that must succeed."""
        return exchange(self.node.ports["http"], request).served()

    def get(self, target: str, fields: Fields | None = None) -> Request:
        return Request("GET", target, {**self.login, **(fields or {})})

    def post(self, target: str, value: object) -> Request:
        return Request("POST", target, {**self.login, **JSON}, json.dumps(value).encode())

    def upload(self, parts: Iterable[bytes]) -> Request:
        return form("/api/upload", parts, self.login)

    def dav(self, method: str, path: str, body: bytes = b"", **fields: object) -> Request:
        return Request(method, f"/dav{path}", {**self.login, **fields}, body)

    def share(self, paths: list[str], **settings: object) -> str:
        """Creates a share link, and returns the path of its URL."""
        return str(urlsplit(self.prepare(self.post("/shares", {"paths": paths, **settings})).json()["url"]).path)

    def link(self, method: str, paths: list[str], **settings: object) -> str:
        """Creates a signed link, and returns the path of its URL."""
        link = self.prepare(self.post("/api/links", {"method": method, "paths": paths, **settings}))
        return str(urlsplit(link.json()["url"]).path)

    def fill(self, directory: str, count: int, name_bytes: int = 8) -> None:
        """Creates empty files in a directory, which is given without a leading slash."""
        for first in range(0, count, 5000):
            numbers = range(first, min(first + 5000, count))
            self.prepare(self.upload(part("f", f"{directory}/{number:0{name_bytes}}") for number in numbers))

    @cached_property
    def account(self) -> str:
        """Creates an account, and returns its login name."""
        account = {"Username": "anna", "Password": PASSWORD, "AccessRights": "RW", "Chroot": "/"}
        self.prepare(self.post("/ftpaccounts/create", account))
        return f"anna@{self.key}"

    def account_login(self) -> dict[str, str]:
        """Returns the header field with a token of the account."""
        login = self.prepare(self.post("/apiaccess/login", {"username": self.account, "password": PASSWORD}))
        return {"Authorization": f"Bearer {login.json()['token']}"}


class Trial:
    def __init__(self, node: Node, seconds: float, check_bystander: Callable[[], None]) -> None:
        self.node = node
        self.seconds = seconds
        self.check_bystander = check_bystander
        self.outcomes: Counter[str] = Counter()
        self.reason = ""
        self.factor = 10.0
        self.cleanup = ExitStack()

    @cached_property
    def customer(self) -> Customer:
        return Customer(self.node)

    def note(self, reply: Reply) -> Reply:
        self.outcomes[reply.outcome] += 1
        if not reply.is_served:
            self.reason = reply.reason() or self.reason
        return reply

    def rounds(self, tenfold_count: int) -> Iterator[int]:
        """Counts up to `tenfold_count`. If the time ends before, `factor` is the multiple of the limit so far."""
        deadline = time.monotonic() + self.seconds
        for number in range(tenfold_count):
            if time.monotonic() > deadline:
                self.factor = min(self.factor, 10 * number / tenfold_count)
                return
            yield number

    def pause(self) -> None:
        """Lets the node read what was sent, and checks the bystander while all requests are unfinished."""
        time.sleep(0.5)
        self.check_bystander()

    def send(self, request: Request) -> Reply:
        return self.note(exchange(self.node.ports["http"], request))

    def http(self) -> Http:
        return self.cleanup.enter_context(closing(Http(connect(self.node.ports["http"]))))

    def flood(self, count: int, request: Callable[[int], Request]) -> None:
        """Sends `count` requests over `PARALLEL_COUNT` connections."""
        connections = [self.http() for _ in range(PARALLEL_COUNT)]
        for turn in self.rounds(count // PARALLEL_COUNT):
            for index, http in enumerate(connections):
                http.send(request(turn * PARALLEL_COUNT + index))
            for index, http in enumerate(connections):
                if self.note(http.reply()).fields.get("connection") == "close":
                    http.close()
                    connections[index] = self.http()

    def hold(self, count: int, request: Callable[[int], Request]) -> None:
        """Sends `count` requests without their last bytes, and then completes them all."""
        unfinished = []
        for number in self.rounds(count):
            http = self.http()
            if rest := http.send(request(number), withheld_bytes=len(FORM_END)):
                unfinished.append((http, rest))
            else:
                self.note(http.reply())
                http.close()
        self.pause()
        for http, rest in unfinished:
            push(http.stream, rest)
        for http, _ in unfinished:
            self.note(http.reply())

    def ftp(self, logs_in: bool = True) -> Ftp:
        ftp = self.cleanup.enter_context(closing(Ftp(self.node.ports["ftp"])))
        if logs_in:
            ftp.command(f"USER {self.customer.account}").served()
            ftp.command(f"PASS {PASSWORD}").served()
        return ftp

    def ssh(self) -> paramiko.Transport:
        transport = self.cleanup.enter_context(paramiko.Transport(connect(self.node.ports["sftp"])))
        transport.auth_timeout = HANG_S
        transport.get_security_options().ciphers = ("aes128-gcm@openssh.com",)
        transport.connect(username=self.customer.account, password=PASSWORD)
        return transport

    def sftp(self) -> Sftp:
        return Sftp(self.ssh())


@dataclass(frozen=True)
class Cell:
    """A limit, and a way to pass it. An outcome must match `expected`, or the cell has missed its limit."""

    limit: str
    way: str
    expected: str
    run: Callable[[Trial], object]
    # Environment variables of the node, if the cell starts one.
    variables: Mapping[str, str] = field(default_factory=dict)


def one_request(limit: str, way: str, expected: str, request: Callable[[Customer], Request]) -> Cell:
    return Cell(limit, way, expected, lambda trial: trial.send(request(trial.customer)))
