"""Object stores for benchmarks: MinIO behind a counting proxy, a generated listing, and a bucket in memory."""

import bisect
import fcntl
import itertools
import os
import re
import socket
import socketserver
import subprocess
import sys
import threading
import time
import urllib.parse
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import NamedTuple

BUCKET = "files"
ACCESS_KEY, SECRET_KEY = "bench", "a-long-secret"
DELAY_S = 0.03
PIPE_BYTES = 1 << 20
HEAD_MAX_BYTES = 8192
PAGE_OBJECTS = 1000
START_TIMEOUT_S = 60


@contextmanager
def listening(command: Sequence[str], variables: Mapping[str, str], log: Path) -> Iterator[int]:
    """Runs a server whose command ends with the option for its address, and yields its port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with log.open("wb") as output:
        process = subprocess.Popen([*command, f"127.0.0.1:{port}"], env=variables, stdout=output, stderr=output)
    try:
        deadline = time.monotonic() + START_TIMEOUT_S
        while True:
            with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
                break
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"cannot start {command[0]}: {log.read_text()[-2000:]}")
            time.sleep(0.05)
        yield port
    finally:
        process.kill()
        process.wait()


@contextmanager
def minio(home: Path, niceness: int) -> Iterator[int]:
    """Runs a MinIO that connects to no other host, and yields its port."""
    variables = {f"MINIO_{name}": "off" for name in ("UPDATE", "CALLHOME_ENABLE", "BROWSER")}
    variables |= {"MINIO_ROOT_USER": ACCESS_KEY, "MINIO_ROOT_PASSWORD": SECRET_KEY}
    variables |= {"HOME": str(home), "PATH": os.environ["PATH"]}
    command = ["nice", "-n", str(niceness), "minio", "server", str(home / "data"), "--address"]
    with listening(command, variables, home / "log") as port:
        yield port


class CountingServer(socketserver.ThreadingTCPServer):
    """Serves on loopback from its creation until it is closed."""

    daemon_threads = True
    request_queue_size = 1024

    def __init__(self, handler: type[socketserver.BaseRequestHandler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.port: int = self.socket.getsockname()[1]
        self.requests = self.response_bytes = 0
        self.lock = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def count(self, requests: int = 0, response_bytes: int = 0) -> None:
        with self.lock:
            self.requests += requests
            self.response_bytes += response_bytes

    def handle_error(self, *_: object) -> None:
        # Clients close connections at any time.
        if not isinstance(sys.exception(), ConnectionError):
            print(f"cannot serve a request: {sys.exception()!r}", file=sys.stderr)

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Proxy(CountingServer):
    """Delays each request to a store by `DELAY_S`."""

    def __init__(self, store_port: int) -> None:
        self.store_port = store_port
        super().__init__(ProxyConnection)


def splice(source: socket.socket, sink: socket.socket, length: int) -> Iterator[int]:
    """Moves up to `length` bytes within the kernel, and yields the size of each piece."""
    reader, writer = os.pipe()
    try:
        # The pipes of a user without root have a limit.
        with suppress(PermissionError):
            fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        while length and (piece := os.splice(source.fileno(), writer, min(length, PIPE_BYTES))):
            yield piece
            length -= piece
            while piece:
                piece -= os.splice(reader, sink.fileno(), piece)
    finally:
        os.close(reader)
        os.close(writer)


class ProxyConnection(socketserver.BaseRequestHandler):
    server: Proxy

    def handle(self) -> None:
        with socket.create_connection(("127.0.0.1", self.server.store_port)) as store:
            for side in (self.request, store):
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=self.pass_responses, args=(store,), daemon=True)
            responses.start()
            try:
                while self.pass_request(store):
                    pass
            finally:
                with suppress(OSError):
                    store.shutdown(socket.SHUT_RDWR)
                responses.join()

    def pass_request(self, store: socket.socket) -> bool:
        """Returns false at the end of the connection. No client sends a request before the last response."""
        received = b""
        while b"\r\n\r\n" not in received:
            if not (more := self.request.recv(HEAD_MAX_BYTES)):
                return False
            received += more
        head, _, body = received.lower().partition(b"\r\n\r\n")
        if b"\ntransfer-encoding:" in head:
            raise ValueError("the proxy needs the length of each body")
        self.server.count(requests=1)
        time.sleep(DELAY_S)
        store.sendall(received)
        length = re.search(rb"\ncontent-length: *(\d+)", head)
        rest = int(length[1]) - len(body) if length else 0
        return rest == 0 or sum(splice(self.request, store, rest)) == rest

    def pass_responses(self, store: socket.socket) -> None:
        with suppress(OSError):
            for piece in splice(store, self.request, sys.maxsize):
                self.server.count(response_bytes=piece)
        with suppress(OSError):
            self.request.shutdown(socket.SHUT_RDWR)


class GeneratedListing(CountingServer):
    """A bucket with objects below `prefix`, which can only be listed."""

    def __init__(self, prefix: str, objects: int) -> None:
        self.prefix, self.objects = prefix, objects
        super().__init__(ListingRequest)

    def page(self, prefix: str, first: int) -> str:
        count = self.objects if f"{self.prefix}/".startswith(prefix) else 0
        end = min(first + PAGE_OBJECTS, count)
        entries = "".join(
            f"<Contents><Key>{self.prefix}/day-{number // 1000:04}/report-{number:07}.pdf</Key><Size>50000</Size>"
            f'<LastModified>2024-01-01T00:00:00.000Z</LastModified><ETag>"{number:032x}"</ETag></Contents>'
            for number in range(first, end)
        )
        more = f"<NextContinuationToken>{end}</NextContinuationToken>" if end < count else ""
        is_truncated = "true" if more else "false"
        return f"<ListBucketResult><IsTruncated>{is_truncated}</IsTruncated>{more}{entries}</ListBucketResult>"


class ListingRequest(BaseHTTPRequestHandler):
    server: GeneratedListing
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self) -> None:
        self.server.count(requests=1)
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        query = dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(self.path).query))
        if "list-type" in query:
            status, body = 200, self.server.page(query.get("prefix", ""), int(query.get("continuation-token", 0)))
        elif self.command in ("GET", "HEAD"):
            status, body = 404, "<Error><Code>NoSuchKey</Code></Error>"
        else:
            status, body = 403, "<Error><Code>AccessDenied</Code></Error>"
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body.encode())

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = respond


class Reply(NamedTuple):
    status: int
    body: bytes = b""
    # Each header field ends with a line break.
    fields: str = ""


class MemoryStore(CountingServer):
    """A bucket that costs little CPU: it ignores checksums and conditions, and its keys must need no escaping."""

    def __init__(self) -> None:
        self.objects: dict[str, Reply] = {}
        self.parts: dict[str, dict[int, bytes]] = {}
        # The keys in their order; empty after a change.
        self.sorted_keys: list[str] = []
        self.received_bytes: Counter[str] = Counter()
        super().__init__(MemoryConnection)

    def received_below(self, prefix: str) -> int:
        with self.lock:
            return sum(count for key, count in self.received_bytes.items() if key.startswith(prefix))

    def respond(self, method: str, key: str, query: dict[str, str], head: str, body: bytes) -> Reply:
        self.received_bytes[key] += len(body)
        if "list-type" in query:
            return Reply(200, self.listing(query).encode())
        if method not in ("GET", "HEAD"):
            self.sorted_keys = []
        if method == "DELETE":
            (self.parts if "uploadId" in query else self.objects).pop(key, None)
            return Reply(204)
        if method in ("GET", "HEAD"):
            found = self.objects.get(key, Reply(404, b"<Error><Code>NoSuchKey</Code></Error>"))
            if found.status == 200 and (wanted := re.search(r"\nrange: bytes=(\d+)-(\d*)", head)):
                first, size = int(wanted[1]), len(found.body)
                last = min(int(wanted[2] or size), size - 1)
                fields = f"{found.fields}Content-Range: bytes {first}-{last}/{size}\r\n"
                return Reply(206, found.body[first : last + 1], fields)
            return found
        if "x-amz-copy-source" in head:
            return Reply(501, b"<Error><Code>NotImplemented</Code></Error>")
        if "uploads" in query:
            self.parts[key] = {}
            return Reply(200, b"<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
        if method == "POST":
            body = b"".join(part for _, part in sorted(self.parts.pop(key).items()))
        etag = f'"{zlib.crc32(body):08x}-1"'
        fields = f"ETag: {etag}\r\nLast-Modified: {time.strftime('%a, %d %b %Y %T GMT', time.gmtime())}\r\n"
        if "partNumber" in query:
            self.parts[key][int(query["partNumber"])] = body
        else:
            self.objects[key] = Reply(200, body, fields + "".join(re.findall(r"(?m)^x-amz-meta-.*\n", head)))
        result = f"<CompleteMultipartUploadResult><ETag>{etag}</ETag></CompleteMultipartUploadResult>"
        return Reply(200, result.encode() if method == "POST" else b"", fields)

    def listing(self, query: dict[str, str]) -> str:
        """Returns a page of a thousand keys, or with a delimiter all entries. Each has the present time."""
        prefix, after = query.get("prefix", ""), query.get("continuation-token", query.get("start-after", ""))
        self.sorted_keys = self.sorted_keys or sorted(self.objects)
        first = max(bisect.bisect_left(self.sorted_keys, prefix), bisect.bisect_right(self.sorted_keys, after))
        page = self.sorted_keys[first : None if "delimiter" in query else first + 1000]
        keys = [key for key in page if key.startswith(prefix)]
        entries: dict[str, str] = {}
        for key in keys:
            name, slash, _ = key.removeprefix(prefix).partition("/")
            if slash and "delimiter" in query:
                entries[f"{name}/"] = f"<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"
            else:
                _, body, fields = self.objects[key]
                entries[key] = (
                    f"<Contents><Key>{key}</Key><Size>{len(body)}</Size><ETag>{fields.split()[1]}</ETag>"
                    f"<LastModified>{time.strftime('%FT%TZ', time.gmtime())}</LastModified></Contents>"
                )
        end = "<IsTruncated>false</IsTruncated>"
        if len(keys) == 1000 and "delimiter" not in query:
            end = f"<IsTruncated>true</IsTruncated><NextContinuationToken>{keys[-1]}</NextContinuationToken>"
        return f"<ListBucketResult>{end}{''.join(entries.values())}</ListBucketResult>"


class MemoryConnection(socketserver.StreamRequestHandler):
    server: MemoryStore
    disable_nagle_algorithm = True

    def handle(self) -> None:
        while head := b"".join(itertools.takewhile(lambda line: line != b"\r\n", self.rfile)).decode():
            method, target, _ = head.split(" ", 2)
            path, _, query = target.partition("?")
            key = urllib.parse.unquote(path).removeprefix(f"/{BUCKET}/")
            parameters = dict(urllib.parse.parse_qsl(query, keep_blank_values=True))
            length = re.search(r"\ncontent-length: (\d+)", head)
            received = self.rfile.read(int(length[1])) if length else b""
            with self.server.lock:
                status, body, fields = self.server.respond(method, key, parameters, head, received)
            reply = f"HTTP/1.1 {status} \r\nContent-Length: {len(body)}\r\n{fields}\r\n".encode()
            self.wfile.write(reply if method == "HEAD" else reply + body)
