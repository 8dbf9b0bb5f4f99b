"""Clients that send what libraries would refuse, and that can stop in the middle of a request."""

import json
import re
import select
import socket
import ssl
import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import paramiko  # type: ignore[import-untyped]

# Silence after which a request counts as hanging. It is below the node's timeouts, which would hide a hang.
HANG_S = 25
FORM = {"Content-Type": "multipart/form-data; boundary=cut"}
FORM_END = b"--cut--\r\n"

Fields = Mapping[str, object]


@dataclass(frozen=True)
class Reply:
    """The outcome of a request, such as `HTTP 413`, with its text or data."""

    outcome: str
    body: bytes = b""
    fields: dict[str, str] = field(default_factory=dict)

    @property
    def is_served(self) -> bool:
        return re.fullmatch(r"HTTP 2..|FTP [123]..|(SFTP|SCP|SSH) ok", self.outcome) is not None

    def served(self) -> "Reply":
        """Returns the reply to a request that only prepares a cell, and so must succeed."""
        if not self.is_served:
            raise RuntimeError(f"a request within the limits got {self.outcome}: {self.reason()}")
        return self

    def json(self) -> Any:
        return json.loads(self.served().body)

    def reason(self) -> str:
        text = self.body.decode(errors="replace").strip()
        detail = re.search(r'"detail": ?"((?:[^"\\]|\\.)*)"', text)
        return detail[1] if detail else text


CLOSED = Reply("closed")


def connect(port: int, is_slow: bool = False) -> socket.socket:
    """Connects to the node. `is_slow` keeps the kernel from taking megabytes of a download off the node."""
    stream = socket.socket()
    stream.settimeout(HANG_S)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if is_slow:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
    stream.connect(("127.0.0.1", port))
    return stream


def push(stream: socket.socket, data: bytes | memoryview) -> bool:
    """Sends `data`. Returns false as soon as the node replies or closes the connection instead of reading."""
    events = select.poll()
    events.register(stream, select.POLLIN | select.POLLOUT)
    rest = memoryview(data)
    while rest:
        ready = events.poll(HANG_S * 1000)
        if not ready:
            raise TimeoutError("the node neither reads nor replies")
        if ready[0][1] != select.POLLOUT:
            return False
        try:
            rest = rest[stream.send(rest[: 256 << 10]) :]
        except ConnectionError:
            return False
    return True


def head(method: str, target: str, fields: Fields) -> bytes:
    lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    return f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n{lines}\r\n".encode()


def part(name: str, filename: str | None = None, content: bytes = b"") -> bytes:
    """Returns a part of a form of the type `FORM`."""
    parameter = "" if filename is None else f'; filename="{filename}"'
    return f'--cut\r\nContent-Disposition: form-data; name="{name}"{parameter}\r\n\r\n'.encode() + content + b"\r\n"


@dataclass(frozen=True)
class Request:
    method: str
    target: str
    fields: Fields = field(default_factory=dict)
    body: bytes = b""
    is_chunked: bool = False

    def pieces(self) -> tuple[bytes, bytes]:
        """Returns the head and the body as they are sent."""
        if self.is_chunked:
            chunks = b"%x\r\n%b\r\n0\r\n\r\n" % (len(self.body), self.body)
            return head(self.method, self.target, {**self.fields, "Transfer-Encoding": "chunked"}), chunks
        return head(self.method, self.target, {**self.fields, "Content-Length": len(self.body)}), self.body


class Http:
    def __init__(self, stream: socket.socket) -> None:
        self.stream = stream
        self.reader = stream.makefile("rb")

    def send(self, request: Request, withheld_bytes: int = 0) -> bytes:
        """Sends a request. Returns the withheld end of its body, or nothing if the node has refused it already."""
        start, body = request.pieces()
        sent_bytes = len(body) - withheld_bytes
        if isinstance(self.stream, ssl.SSLSocket):
            # Session tickets make the socket readable, which `push` would take for a reply.
            self.stream.sendall(start + body[:sent_bytes])
        elif not (push(self.stream, start) and push(self.stream, memoryview(body)[:sent_bytes])):
            return b""
        return body[sent_bytes:]

    def reply(self, reads_body: bool = True) -> Reply:
        try:
            status = self.reader.readline().split()
            if not status:
                return CLOSED
            fields = {}
            while line := self.reader.readline().strip():
                name, _, value = line.decode().partition(":")
                fields[name.lower()] = value.strip()
            return Reply(f"HTTP {status[1].decode()}", self.read_body(fields) if reads_body else b"", fields)
        except ConnectionError:
            return CLOSED

    def read_body(self, fields: dict[str, str]) -> bytes:
        """Reads a body. Of a chunked one, which may be a huge listing, it returns only the last chunk."""
        if "transfer-encoding" not in fields:
            return self.reader.read(int(fields.get("content-length", 0)))
        last = b""
        while size := int(self.reader.readline(), 16):
            last = self.reader.read(size + 2)
        self.reader.readline()
        return last

    def close(self) -> None:
        self.reader.close()
        self.stream.close()


def exchange(port: int, request: Request) -> Reply:
    """Sends one request on a connection of its own."""
    http = Http(connect(port))
    try:
        http.send(request)
        return http.reply(reads_body=request.method != "HEAD")
    finally:
        http.close()


class Ftp:
    def __init__(self, port: int) -> None:
        self.stream = connect(port)
        self.reader = self.stream.makefile("rb")
        self.reply().served()

    def reply(self) -> Reply:
        try:
            while line := self.reader.readline():
                if re.match(rb"\d{3} ", line):
                    return Reply(f"FTP {line[:3].decode()}", line[4:])
        except ConnectionError:
            pass
        return CLOSED

    def command(self, line: str) -> Reply:
        push(self.stream, f"{line}\r\n".encode())
        return self.reply()

    def open_data(self, is_slow: bool = False) -> socket.socket:
        return connect(int(self.command("EPSV").served().body.split(b"|")[3]), is_slow)

    def close(self) -> None:
        self.reader.close()
        self.stream.close()


def string(value: str | bytes) -> bytes:
    """Encodes a string of SSH."""
    data = value.encode() if isinstance(value, str) else value
    return struct.pack(">I", len(data)) + data


class Channel:
    """A channel of an SSH connection, with the smallest window: what the client does not read stays in the node."""

    def __init__(self, transport: paramiko.Transport) -> None:
        self.channel = transport.open_session(window_size=32 << 10, timeout=HANG_S)
        self.channel.settimeout(HANG_S)

    def send(self, data: bytes) -> None:
        try:
            self.channel.sendall(data)
        except TimeoutError:
            raise
        except (OSError, EOFError):
            pass  # The next read reports the closed channel.

    def read(self, count: int) -> bytes:
        data = b""
        while len(data) < count and (piece := self.channel.recv(count - len(data))):
            data += piece
        return data


class Scp(Channel):
    def __init__(self, transport: paramiko.Transport, arguments: str) -> None:
        super().__init__(transport)
        self.channel.exec_command(f"scp {arguments}")

    def reply(self) -> Reply:
        kind = self.read(1)
        if kind in (b"\1", b"\2"):
            return Reply("SCP error", self.channel.recv(1 << 16))
        return Reply("SCP ok") if kind else Reply("closed", self.channel.recv_stderr(1 << 16))

    def command(self, line: str) -> Reply:
        self.send(f"{line}\n".encode())
        return self.reply()


class Sftp(Channel):
    INIT, OPEN, CLOSE, READ, WRITE, OPENDIR, MKDIR, RENAME, STATUS = 1, 3, 4, 5, 6, 11, 14, 18, 101
    FOR_READING, FOR_WRITING = 0x01, 0x1A
    NO_ATTRIBUTES = bytes(4)

    def __init__(self, transport: paramiko.Transport) -> None:
        super().__init__(transport)
        self.channel.invoke_subsystem("sftp")
        self.call(self.INIT, b"").served()

    def request(self, kind: int, payload: bytes) -> None:
        # The 3 is the version in `INIT`, and the ID of all other requests.
        self.send(string(struct.pack(">BI", kind, 3) + payload))

    def reply(self) -> Reply:
        packet = self.read(int.from_bytes(self.read(4)))
        if not packet:
            return CLOSED
        if packet[0] != self.STATUS:
            return Reply("SFTP ok", packet[5:])
        code, length = struct.unpack_from(">II", packet, 5)
        return Reply("SFTP error" if code else "SFTP ok", packet[13 : 13 + length])

    def call(self, kind: int, payload: bytes) -> Reply:
        self.request(kind, payload)
        return self.reply()

    @classmethod
    def opening(cls, path: str, flags: int) -> bytes:
        """Returns the payload of `OPEN`."""
        return string(path) + struct.pack(">I", flags) + cls.NO_ATTRIBUTES

    def open(self, path: str, flags: int) -> Reply:
        """Opens a file. The body of the reply is the encoded handle."""
        return self.call(self.OPEN, self.opening(path, flags))

    def write(self, handle: bytes, offset: int, data: bytes) -> None:
        self.request(self.WRITE, handle + struct.pack(">Q", offset) + string(data))
