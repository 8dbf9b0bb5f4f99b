"""Cells for the size of one HTTP request: heads, bodies, lists, forms, XML and patterns."""

import json
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from .clients import FORM, FORM_END, Request, part
from .node import MIB
from .trial import JSON, TUS, Cell, Customer, form, one_request, tus

KIB = 1 << 10
LONG_PATH = "/".join(["d" * 250] * 16)
Build = Callable[[Customer], Request]

# Each returns the target and the header fields of a form.
FORM_WAYS: dict[str, Callable[[Customer], tuple[str, dict[str, str]]]] = {
    "REST": lambda c: ("/api/upload", c.login),
    "share link": lambda c: (c.share(["/in"], access="upload"), {}),
    "signed link": lambda c: (c.link("upload", ["/in"]), {}),
}


def with_fields(build: Build, fields: dict[str, str], customer: Customer) -> Request:
    request = build(customer)
    return replace(request, fields={**request.fields, **fields})


def with_query(build: Build, query: str, customer: Customer) -> Request:
    request = build(customer)
    return replace(request, target=f"{request.target}?{query}")


def chunked(build: Build, customer: Customer) -> Request:
    return replace(build(customer), is_chunked=True)


def body_cells(limit: str, way: str, expected: str, build: Build) -> Iterator[Cell]:
    """Sends a body with its length, and in chunks, which the node cannot refuse by the head."""
    yield one_request(limit, way, expected, build)
    yield one_request(limit, f"{way}, chunked", expected, partial(chunked, build))


def with_file(customer: Customer, content: bytes = b"") -> Customer:
    customer.prepare(customer.dav("PUT", "/f", content))
    return customer


def heads() -> Iterator[Cell]:
    ways: dict[str, Build] = {
        "REST": lambda c: c.get("/bin"),
        "WebDAV": lambda c: c.dav("PROPFIND", "/"),
        "tus": lambda c: tus("/api/uploads", "f", 1, c.login),
        "share link": lambda c: Request("GET", c.share(["/"])),
        "signed link": lambda c: Request("POST", c.link("upload", ["/"])),
    }
    fields = {f"X-{number}": "a" for number in range(1000)}
    for way, build in ways.items():
        yield one_request("head 32 KiB", way, "431", partial(with_fields, build, {"X-A": "a" * 320 * KIB}))
        yield one_request("head 100 fields", way, "431", partial(with_fields, build, fields))
        yield one_request("head target 13 KiB", way, "414|431", partial(with_query, build, "a" * 130 * KIB))
    token = {"Authorization": "Bearer " + "a" * 40 * KIB}
    yield one_request("head token 4 KiB", "REST", "401|431", lambda c: c.get("/bin", token))
    ranges = {"Range": "bytes=" + ",".join(f"{2 * number}-{2 * number}" for number in range(640))}
    for way, target in (("REST", "/api/download/single?path=/f"), ("WebDAV", "/dav/f")):
        yield one_request("head 64 ranges", way, "200", partial(ranged, target, ranges))


def ranged(target: str, ranges: dict[str, str], customer: Customer) -> Request:
    return with_file(customer, bytes(2000)).get(target, ranges)


def padded(target: str, name: str, length: int, customer: Customer) -> Request:
    return customer.post(target, {name: "a" * length})


def listing(target: str, name: str, entry: object, length: int, customer: Customer) -> Request:
    """Returns a request whose list repeats `entry` until the body has `length` bytes."""
    text = json.dumps(entry, separators=(",", ":"))
    body = f'{{"{name}":[{f"{text}," * (length // (len(text) + 1))}{text}]}}'
    return Request("POST", target, {**customer.login, **JSON}, body.encode())


def bodies() -> Iterator[Cell]:
    for target in ("/apiaccess/auth", "/apiaccess/login"):
        yield from body_cells("body of login 4 KiB", target, "413", partial(padded, target, "password", 40 * KIB))
    for target in ("/api/mkdir", "/api/list/tree", "/ftpaccounts/create", "/shares", "/webhooks", "/retention"):
        yield from body_cells("body 64 KiB", target, "413", partial(padded, target, "description", 640 * KIB))
    pair = {"from": "f", "to": "g"}
    for target, name, entry in (
        ("/api/delete", "Filelist", "f"),
        ("/api/download/prepare", "Filelist", "f"),
        ("/api/move", "Movelist", pair),
        ("/api/copy", "Copylist", pair),
    ):
        yield from body_cells("body with list 4 MiB", target, "413", partial(listing, target, name, entry, 40 * MIB))
    # These bodies are within their limit, but what the node derives from them is not.
    missing = {"Filelist": [str(number) for number in range(126_000)]}
    moves = {"Movelist": [{"from": str(number), "to": "/g"} for number in range(63_000)]}
    for target, value in (("/api/delete", missing), ("/api/move", moves)):
        yield one_request("list paths 48 MiB", target, "200|413", partial(below_long_root, target, value))
    for target, name in (("/api/move", "Movelist"), ("/api/copy", "Copylist")):
        yield one_request("list change 4 MiB", target, "413", partial(listing, target, name, pair, 4 * MIB - KIB))


def below_long_root(target: str, value: object, customer: Customer) -> Request:
    return replace(customer.post(target, value), fields={**JSON, **customer.add_user(LONG_PATH)})


def form_of(way: str, parts: Callable[[], list[bytes]], customer: Customer) -> Request:
    target, fields = FORM_WAYS[way](customer)
    return form(target, parts(), fields)


def forms() -> Iterator[Cell]:
    contents: list[tuple[str, str, Callable[[], list[bytes]]]] = [
        ("form 10,000 files", "400|413", lambda: [part("f", str(number)) for number in range(100_000)]),
        ("form 10,000 files, text fields", "200|400|413", lambda: [part("t")] * 100_000),
        ("form part head 16 KiB", "413", lambda: [part("f", "a" * 160 * KIB)]),
        ("form field name 255 bytes", "400", lambda: [part("f" * 2550, "f")]),
        ("form preamble 64 KiB", "400", lambda: [b"a" * 640 * KIB + b"\r\n", part("f", "f")]),
        ("form meta 4 MiB", "200|400|413", lambda: [part("meta", None, b" " * 40 * MIB), part("f", "f")]),
        # 1,000 files, each in 250 folders of its own: a row takes over 160 bytes.
        ("form change 4 MiB", "400|413", lambda: [part("f", f"{number}{'/d' * 250}") for number in range(1000)]),
    ]
    for limit, expected, parts in contents:
        for way in FORM_WAYS:
            yield one_request(limit, way, expected, partial(form_of, way, parts))
    yield one_request("form paths 48 MiB", "REST, by meta", "413", mapped_to_long_path)
    epilogue = part("f", "f") + FORM_END + b"a" * 640 * KIB
    yield one_request(
        "form epilogue 64 KiB", "REST", "400", lambda c: Request("POST", "/api/upload", {**c.login, **FORM}, epilogue)
    )


def mapped_to_long_path(customer: Customer) -> Request:
    meta = json.dumps({"files": [{"field": "f", "path": LONG_PATH}]}).encode()
    return customer.upload([part("meta", None, meta), *(part("f", str(number)) for number in range(126_000))])


def xml(method: str, content: str, customer: Customer) -> Request:
    around = {
        "PROPFIND": '<propfind xmlns="DAV:"><prop>{}</prop></propfind>',
        "PROPPATCH": '<propertyupdate xmlns="DAV:"><set><prop>{}</prop></set></propertyupdate>',
        "LOCK": '<lockinfo xmlns="DAV:"><lockscope><shared/></lockscope><locktype><write/></locktype>{}</lockinfo>',
    }
    return with_file(customer).dav(method, "/f", around[method].format(content).encode(), Depth=0)


def webdav() -> Iterator[Cell]:
    names = "".join(f'<p{number} xmlns="x"/>' for number in range(1000))
    for method in ("PROPFIND", "PROPPATCH", "LOCK"):
        yield from body_cells("XML 64 KiB", method, "413", partial(xml, method, " " * 640 * KIB))
        yield one_request("XML nesting", method, "20.|400|413", partial(xml, method, "<a>" * 9000 + "</a>" * 9000))
    for method in ("PROPFIND", "PROPPATCH"):
        yield one_request("XML 100 properties", method, "413", partial(xml, method, names))
    value = f'<p xmlns="x">{"a" * 40 * KIB}</p>'
    yield one_request("XML properties 4 KiB", "PROPPATCH", "413", partial(xml, "PROPPATCH", value))
    yield one_request("XML lock owner 1 KiB", "LOCK", "400|413", partial(xml, "LOCK", f"<owner>{'a' * 10240}</owner>"))


def tus_metadata(way: str, length: int, customer: Customer) -> Request:
    target, fields = FORM_WAYS[way](customer)
    metadata = {"Upload-Metadata": "filename Zg==,note " + "YWFh" * (length // 4)}
    return tus(target.replace("/api/upload", "/api/uploads"), "f", 1, {**fields, **metadata})


def tus_parts(way: str, count: int, customer: Customer) -> Request:
    """Names one part `count` times: the node counts the URLs before it looks at them."""
    target, fields = FORM_WAYS[way](customer)
    target = target.replace("/api/upload", "/api/uploads")
    url = customer.prepare(tus(target, "f", 1, {**fields, "Upload-Concat": "partial"}, b"a")).fields["location"]
    final = {"Upload-Concat": "final;" + " ".join([url] * count), "Upload-Metadata": "filename Zg=="}
    return Request("POST", target, {**fields, **TUS, **final})


def uploads_and_links() -> Iterator[Cell]:
    for way in FORM_WAYS:
        yield one_request("tus metadata 8 KiB", way, "431", partial(tus_metadata, way, 80 * KIB))
        yield one_request("tus metadata 8 KiB", f"{way}, within a head", "413", partial(tus_metadata, way, 30 * KIB))
        yield one_request("tus 64 parts", way, "431", partial(tus_parts, way, 640))
        yield one_request("tus 64 parts", f"{way}, within a head", "413", partial(tus_parts, way, 128))
    paths = [f"/{number}" for number in range(1000)]
    yield one_request("share 100 paths", "creation", "400|413", lambda c: c.post("/shares", {"paths": paths}))
    query = "/files?" + "&".join(["path"] * 1000)
    yield one_request(
        "share 100 paths", "visitor", "200|400|413", lambda c: Request("GET", with_file(c).share(["/f"]) + query)
    )
    archive = {"method": "zip", "paths": [f"/{number:079}" for number in range(1000)]}
    yield one_request("link paths 8,000 bytes", "ZIP", "413", lambda c: c.post("/api/links", archive))
    shorter = {"method": "zip", "paths": archive["paths"][:750]}
    yield one_request("link paths 8,000 bytes", "ZIP, within a body", "413", lambda c: c.post("/api/links", shorter))
    upload = {"method": "upload", "paths": ["/"], "reference": "a" * 10 * KIB}
    yield one_request("link reference 1 KiB", "upload", "400|413", lambda c: c.post("/api/links", upload))


def webhook(patterns: list[str], customer: Customer) -> Request:
    url = f"http://127.0.0.1:{customer.node.ports['metrics']}/livez"
    return customer.post("/webhooks", {"url": url, "enabled": False, "paths": patterns})


def rule(pattern: str, customer: Customer) -> Request:
    return customer.post("/retention", {"path": "/", "action": "keep", "match": pattern})


def feed(pattern: str, customer: Customer) -> Request:
    return customer.get(f"/events?paths={pattern}")


def patterns() -> Iterator[Cell]:
    for limit, pattern in (("patterns 256 wildcards", "*a" * 2560), ("patterns 64 KiB", "a" * 640 * KIB)):
        yield one_request(limit, "change feed", "400|414|431", partial(feed, pattern))
        yield one_request(limit, "webhook", "400|413", partial(webhook, [pattern]))
        yield one_request(limit, "retention rule", "400|413", partial(rule, pattern))
    yield one_request("patterns 64 in a list", "webhook", "400", partial(webhook, [f"/{n}" for n in range(640)]))


def cells() -> Iterator[Cell]:
    for group in (heads, bodies, forms, webdav, uploads_and_links, patterns):
        yield from group()
