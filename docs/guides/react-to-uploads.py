"""Downloads each file that arrives in /inbox, then moves it to /done. A webhook tells when to look."""

import os
import re
import sys
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path, PurePosixPath
from typing import Any

import requests
from standardwebhooks import Webhook

SERVER = os.environ.get("FILEGRID_URL", "http://127.0.0.1:8080")
KEYS = {key: os.environ[key] for key in ("AssociationKey", "AccessKey", "SecretKey")}
WEBHOOK = Webhook(os.environ["WEBHOOK_SECRET"])
RECEIVED = Path("received").resolve()
SETTLE_SECONDS = 5  # Time in which a sender can check, date and rename its upload.
TEMPORARY = re.compile(r"\.(filepart|part|partial|tmp|writing|crdownload)(/|$)|/(\.in\.|~|\._|\.DS_Store)")

api = requests.Session()
must_look = threading.Event()


def call(method: str, route: str, allowed: tuple[int, ...] = (), **options: Any) -> requests.Response:
    response = api.request(method, SERVER + route, timeout=60, **options)
    if response.status_code not in allowed:
        response.raise_for_status()
    return response


def head(path: str) -> requests.Response:
    return api.head(SERVER + "/api/download/single", params={"path": path}, timeout=60)


def list_inbox() -> Iterator[str]:
    request = {"path": "/inbox", "recursive": True}
    while (response := call("POST", "/api/list/entries", allowed=(404,), json=request)).ok:
        page = response.json()
        yield from (it["path"] for it in page["items"] if it["type"] == "file" and not TEMPORARY.search(it["path"]))
        if not page["cursor"]:
            return
        request["cursor"] = page["cursor"]


def take(path: str, etag: str) -> None:
    """Downloads one version of a file, and moves only that version to /done."""
    name, same_version = PurePosixPath(path).relative_to("/inbox"), {"If-Match": etag}
    if (RECEIVED / name).exists() or head(f"/done/{name}").status_code != 404:
        name = name.with_name(name.stem + "." + etag.strip('"') + name.suffix)
    copy = (RECEIVED / name).resolve()
    if not copy.is_relative_to(RECEIVED):
        raise ValueError(f"the name leads out of {RECEIVED}")

    download = call("GET", "/api/download/single", params={"path": path}, headers=same_version, stream=True)
    with download, open("received.part", "wb") as part:
        part.writelines(download.iter_content(1 << 20))
    copy.parent.mkdir(parents=True, exist_ok=True)
    os.replace("received.part", copy)
    # Process the copy here.

    call("POST", "/api/mkdir", json={"Params": f"/done/{name.parent}"})
    move = {"Movelist": [{"from": path, "to": f"/done/{name}"}]}
    if not call("POST", "/api/move", allowed=(412,), json=move, headers=same_version).ok:
        copy.unlink()
        raise ValueError("the file has changed since its download")


def take_all() -> None:
    api.headers["Authorization"] = "Bearer " + call("POST", "/apiaccess/auth", json=KEYS).json()["token"]
    etags = {path: head(path).headers.get("ETag", '"none"') for path in list_inbox()}
    if etags:
        time.sleep(SETTLE_SECONDS)
    for path, etag in etags.items():
        try:
            take(path, etag)
        except (OSError, ValueError) as error:
            # After 404 or 412, the file may be in the inbox under another name or in a newer version.
            print(f"cannot take {path!r} yet: {error}", file=sys.stderr)
            must_look.set()


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        # A wrong signature raises an exception, which closes the connection. Otherwise this returns the event.
        WEBHOOK.verify(self.rfile.read(int(self.headers["Content-Length"])), dict(self.headers))
        must_look.set()
        self.send_response(204)
        self.end_headers()


receiver = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", "9000"))), Receiver)
threading.Thread(target=receiver.serve_forever, daemon=True).start()
while True:
    must_look.clear()
    try:
        take_all()
        must_look.wait()
    except OSError as error:
        print(f"cannot read the inbox: {error}", file=sys.stderr)
        time.sleep(SETTLE_SECONDS)
