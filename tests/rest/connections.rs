//! Tests of HTTP connections: strict framing, reuse, pipelining, HTTP/1.0 and slow readers.

use std::io::{Read as _, Write as _};

use filegrid_harness::{
    Connection, Server, connect, form, poll_eq, random_bytes, read_until_closed, request,
};
use serde_json::json;

/// Sends bytes unchanged on a new connection.
fn send(server: &Server, bytes: &[u8]) -> Connection {
    let mut connection = server.connect();
    connection.send(bytes);
    connection
}

fn refused_and_closed(server: &Server, bytes: &[u8], status: u16) {
    let mut connection = send(server, bytes);
    let reply = connection.reply("POST");
    let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]).into_owned();
    assert_eq!(reply.status, status, "{shown:?}: {}", reply.text());
    reply.is_problem(status);
    assert_eq!(reply.field("connection"), Some("close"), "{shown:?}");
    assert!(connection.is_closed(), "{shown:?}");
}

#[test]
fn heads_that_two_servers_may_read_in_two_ways_are_refused() {
    let server = Server::start();
    let line = "POST /api/mkdir HTTP/1.1\r\n";
    let host = "Host: a\r\n";
    for fields in [
        // Content-Length.
        "Host: a\r\nContent-Length: 2, 2\r\n",
        "Host: a\r\nContent-Length: 2\r\nContent-Length: 2\r\n",
        "Host: a\r\nContent-Length: 0x2\r\n",
        "Host: a\r\nContent-Length: 2 2\r\n",
        "Host: a\r\nContent-Length: 18446744073709551616\r\n",
        "Host: a\r\nContent-Length:\r\n",
        "Host: a\r\nContent-Length: two\r\n",
        // Transfer-Encoding.
        "Host: a\r\nTransfer-Encoding: chunked, chunked\r\n",
        "Host: a\r\nTransfer-Encoding: chunked, identity\r\n",
        "Host: a\r\nTransfer-Encoding: identity\r\n",
        "Host: a\r\nTransfer-Encoding: xchunked\r\n",
        "Host: a\r\nTransfer-Encoding: chunked;q=1\r\n",
        "Host: a\r\nTransfer-Encoding:\r\n",
        "Host: a\r\nTransfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n",
        "Host: a\r\nTransfer-Encoding: chunked\r\nContent-Length: 0\r\n",
        // Line ends and field names.
        "Host: a\nX: y\r\n",
        "Host: a\r\nX: y\n",
        "Host: a\r\nX: y\rz\r\n",
        "Host: a\r\nX: y\0z\r\n",
        "Host: a\r\nX y: z\r\n",
        "Host: a\r\n: z\r\n",
        "Host: a\r\nX\r\n",
        "Host: a\r\nX:y\r\n\tfolded: z\r\n",
        " Host: a\r\n",
        "Host : a\r\n",
        // Host.
        "",
        "Host: a\r\nHost: a\r\n",
        "Host: a, b\r\nHost: c\r\n",
        "Host: a b\r\n",
        "Host: user@a\r\n",
        "Host: a/b\r\n",
        "Host: \u{fc}\r\n",
    ] {
        refused_and_closed(&server, format!("{line}{fields}\r\n{{}}").as_bytes(), 400);
    }
    for line in [
        "GET  / HTTP/1.1",
        "GET /\tHTTP/1.1",
        " GET / HTTP/1.1",
        "GET / HTTP/2.0",
        "GET / HTTP/1.2",
        "GET / http/1.1",
        "GET / HTTP/1.1 x",
        "G(T / HTTP/1.1",
        "GET",
        "GET / HTTP/1.1\r",
        "GET http:// HTTP/1.1",
        "GET http://user@a/ HTTP/1.1",
        "GET ftp://a/ HTTP/1.1",
        "CONNECT a:80 HTTP/1.1",
        "GET * HTTP/1.1",
        "GET nowhere HTTP/1.1",
        "GET /a#b HTTP/1.1",
        "GET /%zz HTTP/1.1",
        "GET /% HTTP/1.1",
    ] {
        refused_and_closed(&server, format!("{line}\r\n{host}\r\n").as_bytes(), 400);
    }
    // The connection preface of HTTP/2.
    refused_and_closed(
        &server,
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
        400,
    );
    // Heads above the size limit. Empty lines before the request line count too.
    refused_and_closed(&server, "\r\n".repeat(17_000).as_bytes(), 414);
    refused_and_closed(&server, format!("GET /{}", "x".repeat(40_000)).as_bytes(), 414);
    let endless = format!("GET / HTTP/1.1\r\nX: {}", "x".repeat(40_000));
    refused_and_closed(&server, endless.as_bytes(), 431);
}

#[test]
fn chunks_that_are_malformed_are_refused() {
    let server = Server::start();
    let head = format!(
        "POST /api/mkdir HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nTransfer-Encoding: chunked\r\n\r\n",
        server.token
    );
    let long_extension = format!("2;{}\r\n{{}}\r\n0\r\n\r\n", "x".repeat(2000));
    let long_trailers = format!("0\r\n{}\r\n", format!("X: {}\r\n", "x".repeat(900)).repeat(20));
    for body in [
        "zz\r\n",
        "-2\r\n{}\r\n0\r\n\r\n",
        "+2\r\n{}\r\n0\r\n\r\n",
        "0x2\r\n{}\r\n0\r\n\r\n",
        "2 \r\n{}\r\n0\r\n\r\n",
        " 2\r\n{}\r\n0\r\n\r\n",
        "2\x0c;x\r\n{}\r\n0\r\n\r\n",
        "\r\n",
        ";x\r\n{}\r\n0\r\n\r\n",
        "10000000000000000\r\n",
        "ffffffffffffffffff\r\n",
        "2\n{}\n0\n\n",
        "2\r\n{}\n0\r\n\r\n",
        "2\r\n{}0\r\n\r\n",
        "2\r\n{} \r\n0\r\n\r\n",
        "2;a\rb\r\n{}\r\n0\r\n\r\n",
        "2;a\0\r\n{}\r\n0\r\n\r\n",
        "2\r\n{}\r\n0\r\nX: y\n\r\n",
        &long_extension,
        &long_trailers,
    ] {
        refused_and_closed(&server, format!("{head}{body}").as_bytes(), 400);
    }
    assert_eq!(server.tree(), ["/"]);
    let good = "00000000000001;a=\"b;c\"\r\n{\r\n13 ;x\t\r\n\"Params\":\"/chunked\"\r\n1\r\n}\r\n000\r\nX: y\r\n\r\n";
    let once = format!("{head}{good}");
    assert_eq!(send(&server, once.as_bytes()).reply("POST").status, 200);
    // The same request, sent byte by byte.
    let mut connection = server.connect();
    for byte in once.as_bytes() {
        connection.send(&[*byte]);
    }
    assert_eq!(connection.reply("POST").status, 200);
    assert_eq!(server.tree(), ["/", "/chunked"]);
}

#[test]
fn a_target_may_come_in_any_form() {
    let server = Server::start();
    let asked = |line: &str, host: &str| {
        let head = format!(
            "{line} HTTP/1.1\r\n{host}Authorization: Bearer {}\r\nContent-Length: 2\r\n\r\n{{}}",
            server.token
        );
        let method = line.split(' ').next().unwrap();
        send(&server, head.as_bytes()).reply(method).status
    };
    for (target, status) in [
        ("http://example.com/api/list/tree", 200),
        ("HTTPS://[::1]:8443/api/list/tree/?", 200),
        ("/%61pi/list/%74ree", 200),
        ("/api%2Flist/tree", 404),
        ("/api/./list/tree", 404),
        ("http://example.com", 405),
        ("http://example.com?x", 405),
    ] {
        assert_eq!(
            asked(&format!("POST {target}"), "Host: a\r\n"),
            status,
            "{target}"
        );
    }
    assert_eq!(asked("OPTIONS *", "Host: a\r\n"), 204);
    // The host may be empty or have a port.
    assert_eq!(asked("POST /api/list/tree", "Host:\r\n"), 200);
    assert_eq!(asked("POST /api/list/tree", "Host: [2001:db8::1]:80\r\n"), 200);
    // Some clients end a body with an extra empty line, which appears before the next request.
    let head = b"\r\n\r\nOPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n";
    assert_eq!(send(&server, head).reply("OPTIONS").status, 204);
}

#[test]
fn a_connection_is_used_again_only_when_its_body_is_gone() {
    let server = Server::start();
    let next = request("", "GET", "/.well-known/jwks.json", &[], b"");
    let post = |token: &str, fields: &str| {
        format!("POST /api/delete HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\n{fields}\r\n")
    };
    let body = "x".repeat(1000);
    for (first, status, reused) in [
        // The body has arrived completely.
        (
            format!("{}{{]", post(&server.token, "Content-Length: 2\r\n")),
            400,
            true,
        ),
        (
            format!("{}{body}", post("wrong", "Content-Length: 1000\r\n")),
            401,
            true,
        ),
        (post("wrong", "Content-Length: 0\r\n"), 401, true),
        ("GET /nope HTTP/1.1\r\nHost: a\r\n\r\n".to_owned(), 404, true),
        // The rest of the body is large or of unknown length.
        (post(&server.token, "Content-Length: 99999999\r\n"), 413, false),
        (post("wrong", "Content-Length: 99999999\r\n"), 401, false),
        (post("wrong", "Transfer-Encoding: chunked\r\n"), 401, false),
        (
            format!("{}2\r\n{{]\r\n", post("wrong", "Transfer-Encoding: chunked\r\n")),
            401,
            false,
        ),
        // The client waits for `100 Continue`.
        (
            post("wrong", "Content-Length: 1000\r\nExpect: 100-continue\r\n"),
            401,
            false,
        ),
        // The client requests the end of the connection.
        (
            post("wrong", "Content-Length: 0\r\nConnection: close\r\n"),
            401,
            false,
        ),
        (
            post("wrong", "Content-Length: 0\r\nConnection: x, Close\r\n"),
            401,
            false,
        ),
    ] {
        let mut connection = send(&server, first.as_bytes());
        let reply = connection.reply("POST");
        let shown = &first[..first.len().min(400)];
        assert_eq!(reply.status, status, "{shown}");
        assert_eq!(reply.field("connection"), (!reused).then_some("close"), "{shown}");
        if reused {
            connection.send(&next);
            assert_eq!(connection.reply("GET").status, 200, "{shown}");
        } else {
            assert!(connection.is_closed(), "{shown}");
        }
    }
    // Bytes after a body in the same packet are the next request.
    let two = [
        format!("{}{body}", post("wrong", "Content-Length: 1000\r\n")).into_bytes(),
        next.clone(),
    ]
    .concat();
    let mut connection = send(&server, &two);
    assert_eq!(connection.reply("POST").status, 401);
    assert_eq!(connection.reply("GET").status, 200);
    // Bytes of a body that is never read must not be parsed as a request.
    let smuggled = [post("wrong", "Transfer-Encoding: chunked\r\n").into_bytes(), next].concat();
    let mut connection = send(&server, &smuggled);
    assert_eq!(connection.reply("POST").status, 401);
    assert!(connection.is_closed());
}

#[test]
#[ignore = "slow"]
fn requests_in_one_packet_are_answered_in_order() {
    let server = Server::start();
    let large = random_bytes(300_000, 1);
    server.put("/large", &large);
    server.put("/small", b"small");
    let get = |method, path: &str| {
        let target = format!("/api/download/single?path={path}");
        request(&server.token, method, &target, &[], b"")
    };
    let multipart = [("Content-Type", "multipart/form-data; boundary=b0")];
    let mut packet = Vec::new();
    for number in 0..20 {
        let name = format!("up{number}");
        packet.extend(get("HEAD", "/large"));
        packet.extend(get("GET", "/small"));
        packet.extend(request(
            &server.token,
            "POST",
            "/api/upload",
            &multipart,
            &form(&[("f", &name, name.as_bytes())], None),
        ));
        packet.extend(get("GET", &format!("/{name}")));
        packet.extend(get("GET", "/large"));
        packet.extend(get("GET", "/nope"));
        packet.extend(request(
            &server.token,
            "POST",
            "/api/list/files",
            &[],
            b"{\"Params\":\"/\"}",
        ));
    }
    let mut connection = send(&server, &packet);
    for number in 0..20 {
        let head = connection.reply("HEAD");
        assert_eq!((head.status, head.field("content-length")), (200, Some("300000")));
        assert_eq!(connection.reply("GET").text(), "small");
        assert_eq!(connection.reply("POST").status, 200);
        assert_eq!(connection.reply("GET").text(), format!("up{number}"));
        assert!(connection.reply("GET").body == large);
        connection.reply("GET").is_problem(404);
        assert_eq!(
            connection.reply("POST").json().as_array().unwrap().len(),
            3 + number
        );
    }
}

#[test]
fn http_1_0_is_spoken() {
    let server = Server::start();
    server.put("/f", b"1");
    let head = |line: &str, fields: &str| {
        format!(
            "{line} HTTP/1.0\r\nAuthorization: Bearer {}\r\n{fields}\r\n",
            server.token
        )
    };
    let get = "GET /api/download/single?path=/f";
    let mut connection = send(&server, head(get, "").as_bytes());
    assert_eq!(connection.reply("GET").text(), "1");
    assert!(connection.is_closed());
    let mut connection = send(&server, head(get, "Connection: keep-alive\r\n").as_bytes());
    let reply = connection.reply("GET");
    assert_eq!(
        (reply.text().as_str(), reply.field("connection")),
        ("1", Some("keep-alive"))
    );
    connection.send(head(get, "").as_bytes());
    assert_eq!(connection.reply("GET").text(), "1");
    assert!(connection.is_closed());
    // HTTP/1.0 has no chunked coding, so the listing ends with the connection.
    let mut stream = connect(server.port);
    let list = head(
        "POST /api/list/files",
        "Content-Length: 2\r\nConnection: keep-alive\r\n",
    ) + "{}";
    stream.write_all(list.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    assert!(
        text.contains("Connection: close\r\n") && !text.contains("Transfer-Encoding"),
        "{text}"
    );
    assert!(
        text.contains("\r\n\r\n[{\"name\":\"f\"") && text.ends_with(']'),
        "{text}"
    );
    refused_and_closed(
        &server,
        head(get, "Transfer-Encoding: chunked\r\n").as_bytes(),
        400,
    );
    refused_and_closed(&server, head(get, "Host: a\r\nHost: a\r\n").as_bytes(), 400);
}

#[test]
#[ignore = "slow"]
fn a_body_that_is_awaited_is_asked_for_when_it_will_be_taken() {
    let server = Server::start();
    let upload = form(&[("f", "n", b"1")], None);
    let ask = |target: &str, token: &str, fields: &str| {
        format!(
            "POST {target} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {token}\r\nExpect: 100-Continue\r\n{fields}\r\n"
        )
    };
    let length = upload.len();
    let multipart = "Content-Type: multipart/form-data; boundary=b0\r\n";
    let reader = server.user("file.read", "/");
    for (head, status) in [
        (
            ask(
                "/api/upload",
                "wrong",
                &format!("{multipart}Content-Length: {length}\r\n"),
            ),
            401,
        ),
        (
            ask(
                "/api/upload",
                &reader,
                &format!("{multipart}Content-Length: {length}\r\n"),
            ),
            403,
        ),
        (
            ask(
                "/api/upload",
                &server.token,
                &format!("Content-Length: {length}\r\n"),
            ),
            415,
        ),
        (
            ask(
                "/api/upload",
                &server.token,
                &format!("Content-Type: multipart/form-data\r\nContent-Length: {length}\r\n"),
            ),
            400,
        ),
        (ask("/api/upload", &server.token, multipart), 411),
        (ask("/api/nope", &server.token, "Content-Length: 9\r\n"), 404),
        (
            ask("/.well-known/jwks.json", &server.token, "Content-Length: 9\r\n"),
            405,
        ),
        (
            ask("/api/delete", &server.token, "Content-Length: 99999999\r\n"),
            413,
        ),
        (ask("/apiaccess/auth", "", "Content-Length: 5000\r\n"), 413),
    ] {
        let mut connection = send(&server, head.as_bytes());
        let reply = connection.reply("POST");
        assert_eq!(reply.status, status, "{head}");
        // A request without a length has no body that could be mistaken for the next request.
        assert!(status == 411 || connection.is_closed(), "{head}");
    }
    let taken = ask(
        "/api/upload",
        &server.token,
        &format!("{multipart}Content-Length: {length}\r\n"),
    );
    let mut connection = send(&server, taken.as_bytes());
    assert_eq!(
        (connection.line().as_str(), connection.line().as_str()),
        ("HTTP/1.1 100 Continue", "")
    );
    connection.send(&upload);
    assert_eq!(connection.reply("POST").status, 200);
    // No `100 Continue` without `Expect`, or for an empty body.
    connection.send(&[taken.as_bytes(), upload.as_slice()].concat());
    assert_eq!(connection.reply("POST").status, 200);
    connection.send(ask("/api/list/files", &server.token, "Content-Length: 0\r\n").as_bytes());
    assert_eq!(connection.reply("POST").status, 200);
    assert_eq!(server.tree(), ["/", "/n"]);
}

/// Returns the number of connections that are open on the server's side.
fn open(server: &Server) -> usize {
    let local = format!(":{:04X}", server.port);
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let fields = table
        .lines()
        .map(|line| line.split_ascii_whitespace().collect::<Vec<_>>());
    // Fields: local address with port, and the state 01 (ESTABLISHED).
    fields
        .filter(|fields| fields[1].ends_with(&local) && fields[3] == "01")
        .count()
}

#[test]
#[ignore = "slow"]
fn a_client_that_does_not_read_is_cut_off() {
    let (mut server, size) = (Server::start(), 64 << 20);
    // On a busy machine, the short timeout could end this upload.
    server.put("/large", &random_bytes(size, 1));
    server.set("stall_timeout_s", "1");
    server.stop_and_restart();
    let target = "/api/download/single?path=/large";
    let stall = |_| {
        let mut connection = send(&server, &request(&server.token, "GET", target, &[], b""));
        assert_eq!(connection.head().unwrap().status, 200);
        connection
    };
    let stalled: Vec<_> = (0..16).map(stall).collect();
    let count_open = || {
        let bytes = server.buffer_bytes();
        assert!(bytes <= stalled.len() * (512 << 10), "{bytes} bytes of buffers");
        open(&server)
    };
    poll_eq!(count_open(), 0);
    poll_eq!(server.buffer_bytes(), 0);
    for mut connection in stalled {
        assert!(read_until_closed(&mut connection).len() < size);
    }
    assert_eq!(server.call("/api/list/files", json!({}))[0]["name"], "large");
}

#[test]
#[ignore = "slow"]
fn a_connection_without_a_request_is_closed_without_a_response() {
    let server = Server::start_with(&[("idle_timeout_s", "1")]);
    assert_eq!(read_until_closed(&mut server.connect()), b"");
}
