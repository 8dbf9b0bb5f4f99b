"""Cells for the numbers of entries, uploads, locks and links."""

import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cache, partial

from .clients import Request, part
from .node import MIB, Node
from .sizes import xml
from .trial import Cell, Customer, Trial, form, tus

# Each returns an upload of some content to the URL of a link.
LINK_WAYS: dict[str, Callable[[str, bytes], Request]] = {
    "form": lambda url, content: form(url, [part("f", "f", content)], {}),
    "form, chunked": lambda url, content: replace(form(url, [part("f", "f", content)], {}), is_chunked=True),
    "PUT": lambda url, content: Request("PUT", url + "/f" * url.startswith("/s/"), {}, content),
    "tus": lambda url, content: tus(url, "f", len(content), {}, content),
}


def link_bytes(kind: str, way: str, trial: Trial) -> None:
    if kind == "share":
        url = trial.customer.share(["/in"], access="upload", maxBytes=MIB)
    else:
        url = trial.customer.link("upload", ["/in"], maxBytes=MIB, fileName="f")
    trial.send(LINK_WAYS[way](url, bytes(10 * MIB)))


def share_uploads(way: str, trial: Trial) -> None:
    url = trial.customer.share(["/in"], access="upload", maxUploads=10)
    trial.flood(100, lambda _: LINK_WAYS[way](url, b"a"))


def share_entries(trial: Trial) -> None:
    url = trial.customer.share(["/in"], access="upload")
    for turn in trial.rounds(100):
        trial.send(form(url, (part("f", f"{turn}-{number}{'/d' * 9}") for number in range(1000)), {}))


def account_shares(trial: Trial) -> None:
    customer = trial.customer
    login = customer.account_login()
    request = customer.post("/shares", {"paths": ["/"]})
    trial.flood(10_000, lambda _: replace(request, fields={**request.fields, **login}))


def locks(count: int, path: Callable[[int], str], trial: Trial) -> None:
    request = xml("LOCK", "", trial.customer)
    trial.flood(count, lambda number: replace(request, target=f"/dav{path(number)}"))


def unfinished_uploads(trial: Trial) -> None:
    trial.flood(100_000, lambda number: tus("/api/uploads", str(number), 1, trial.customer.login))


def copies(source: str, targets: list[str], customer: Customer) -> Request:
    return customer.post("/api/copy", {"Copylist": [{"from": source, "to": target} for target in targets]})


def copy_list(trial: Trial) -> None:
    trial.customer.fill("d", 1000)
    trial.send(copies("/d", [f"/{number}" for number in range(10_000)], trial.customer))


@cache
def large_tree(node: Node, seconds: float) -> tuple[Customer, int]:
    """Fills `/tree` with up to 10 million files, as far as the time allows. Returns its owner and their number."""
    customer = Customer(node)
    customer.fill("tree/0", 20_000)
    deadline = time.monotonic() + seconds
    count = 1
    while count < 500 and time.monotonic() < deadline:
        customer.prepare(copies("/tree/0", [f"/tree/{count}"], customer))
        count += 1
    return customer, count * 20_000


def on_large_tree(limit: int, request: Callable[[Customer], Request], trial: Trial) -> None:
    customer, count = large_tree(trial.node, 2 * trial.seconds)
    trial.factor = min(10, count / limit)
    trial.send(request(customer))


def cells() -> Iterator[Cell]:
    for way in LINK_WAYS:
        yield Cell("signed link maxBytes", way, "413", partial(link_bytes, "signed", way))
        yield Cell("share maxBytes", way, "413", partial(link_bytes, "share", way))
        yield Cell("share maxUploads", way, "410", partial(share_uploads, way))
    yield Cell("share 100,000 entries", "form", "410|413", share_entries)
    yield Cell("share 1,000 links of an account", "creation", "409", account_shares)
    yield Cell("locks 16 of a file", "LOCK", "503", partial(locks, 200, lambda _: "/f"))
    yield Cell("locks 10,000", "LOCK", "503", partial(locks, 100_000, lambda number: f"/{number}"))
    yield Cell("tus 10,000 uploads", "REST", "409", unfinished_uploads)
    yield Cell("copy 1,000,000 entries", "REST list", "413", copy_list)


def tree_cells() -> Iterator[Cell]:
    """Cells that share a large tree. The node has work with it for a while, so they run last."""
    archives: dict[str, Callable[[Customer], Request]] = {
        "REST": lambda c: c.post("/api/download/prepare", {"Filelist": ["/tree"]}),
        "share link": lambda c: Request("HEAD", c.share(["/tree"])),
        "signed link": lambda c: Request("HEAD", c.link("zip", ["/tree"])),
    }
    for way, request in archives.items():
        yield Cell("tree ZIP 200,000 files", way, "413", partial(on_large_tree, 200_000, request))
    listing = partial(on_large_tree, 100_000, lambda c: c.dav("PROPFIND", "/tree", Depth="infinity"))
    yield Cell("tree listing 100,000 entries", "PROPFIND", "207", listing)
    copy = partial(on_large_tree, 1_000_000, lambda c: c.dav("COPY", "/tree", Destination="/dav/copy"))
    yield Cell("tree copy 1,000,000 entries", "WebDAV COPY", "413", copy)
