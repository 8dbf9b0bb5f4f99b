//! Tests of TLS versions, resumption, certificates, and clients with the wrong protocol.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::time::{Duration, UNIX_EPOCH};

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Patience, is_at_end, poll, random_bytes, wire};
use rustls::{ClientConnection, StreamOwned};

use super::Server;

/// Runs a test of the Python client and returns its output lines.
fn python(server: &Server, test: &str) -> Vec<String> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/https/client.py");
    let mut command = Command::new("python3");
    command
        .arg(script)
        .arg(server.data().join("tls/self-made.pem"))
        .args([&server.port_of("https").to_string(), test]);
    let text = assert_success(&run(&mut command));
    text.lines().map(str::to_owned).collect()
}

#[test]
#[ignore = "needs python3"]
fn tls_is_1_2_or_1_3_and_sessions_resume() {
    let server = Server::start();
    let lines = python(&server, "versions");
    assert_eq!(lines, ["TLSv1.2", "TLSv1.3"]);
    let lines = python(&server, "resume");
    let all = [
        "TLSv1.2 tickets True",
        "TLSv1.2 ids True",
        "TLSv1.3 tickets True",
        "TLSv1.3 ids True",
    ];
    assert_eq!(lines, all);
    let lines = python(&server, "alpn");
    assert_eq!(lines, ["http/1.1", "h2 rejected"]);
}

#[test]
fn who_speaks_the_wrong_protocol_is_told_or_closed() {
    let server = Server::start();
    let mut plain = filegrid_harness::connect(server.port_of("https"));
    plain.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").unwrap();
    let mut text = String::new();
    plain.read_to_string(&mut text).unwrap();
    assert!(
        text.starts_with("HTTP/1.1 400 ") && text.contains("https://"),
        "{text}"
    );
    let mut secure = TcpStream::connect(("127.0.0.1", server.port_of("http"))).unwrap();
    secure.write_all(&[0x16, 3, 1, 0, 5, 1, 0, 0, 1, 3]).unwrap();
    text.clear();
    secure.read_to_string(&mut text).unwrap();
    assert!(
        text.starts_with("HTTP/1.1 400 ") && text.contains("http://"),
        "{text}"
    );
    let mut garbage = filegrid_harness::connect(server.port_of("https"));
    garbage.write_all(&[0x16, 3, 1, 0, 4, 1, 0, 0, 0]).unwrap();
    let mut answer = Vec::new();
    garbage.read_to_end(&mut answer).unwrap();
    assert_eq!(answer.first(), Some(&21), "expected a TLS alert: {answer:?}");
}

#[test]
fn connections_end_with_the_last_word_of_tls() {
    let server = Server::start_with(&[("idle_timeout_s", "1")]);
    let pem = std::fs::read(server.data().join("tls/self-made.pem")).unwrap();
    let ask = |closes_first: bool, head: &str| {
        let connection = ClientConnection::new(wire::config(&pem), "localhost".try_into().unwrap()).unwrap();
        let stream = filegrid_harness::connect(server.port_of("https"));
        let mut stream = StreamOwned::new(connection, stream);
        let request = format!("GET /.well-known/jwks.json HTTP/1.1\r\nHost: a\r\n{head}\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        if closes_first {
            stream.conn.send_close_notify();
            stream.flush().unwrap();
        }
        // A connection that ends without close_notify returns an error here.
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).unwrap();
        assert!(answer.starts_with(b"HTTP/1.1 200"));
    };
    ask(false, "");
    ask(true, "");
    ask(false, "Connection: close\r\n");
}

#[test]
#[ignore = "slow"]
fn handshakes_have_a_deadline_and_a_limit() {
    let server = Server::start_with(&[("handshake_timeout_s", "1"), ("handshakes_max", "2")]);
    let silent: Vec<_> = (0..8)
        .map(|_| filegrid_harness::connect(server.port_of("https")))
        .collect();
    for mut stream in silent {
        // Connections above the limit are closed at once, the others after the timeout.
        assert!(is_at_end(&mut stream));
    }
    assert_eq!(server.get("/nope").status, 404);
}

#[test]
#[ignore = "needs curl"]
fn curl_uploads_and_downloads_over_tls() {
    let server = Server::start();
    let bytes = random_bytes(3_000_000, 1);
    let (source, copy) = (
        server.data().with_extension("up"),
        server.data().with_extension("down"),
    );
    std::fs::write(&source, &bytes).unwrap();
    let url = format!("https://localhost:{}", server.port_of("https"));
    let bearer = format!("Authorization: Bearer {}", server.token);
    let curl = |args: &[&str]| {
        let mut command = Command::new("curl");
        command.args(["-sSf", "-H", &bearer, "--cacert"]);
        command.arg(server.data().join("tls/self-made.pem")).args(args);
        run(&mut command)
    };
    let form = format!("f=@{};filename=big", source.display());
    let output = curl(&["-F", &form, &format!("{url}/api/upload")]);
    assert_success(&output);
    let get = format!("{url}/api/download/single?path=/big");
    assert_success(&curl(&["-o", copy.to_str().unwrap(), &get]));
    assert!(std::fs::read(copy).unwrap() == bytes);
}

#[test]
#[ignore = "slow"]
fn certificates_are_swapped_under_load() {
    let directory = tempfile::tempdir().unwrap();
    let (chain, key) = (
        directory.path().join("chain.pem"),
        directory.path().join("key.pem"),
    );
    let make = || {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let (pem, der) = (made.cert.pem(), made.cert.der().to_vec());
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        std::fs::write(&chain, &pem).unwrap();
        (pem.into_bytes(), der)
    };
    let (old_pem, old) = make();
    let server = Server::start_with(&[
        ("tls_certificates", chain.to_str().unwrap()),
        ("tls_keys", key.to_str().unwrap()),
    ]);
    let connect = |pem: &[u8]| {
        let connection = ClientConnection::new(wire::config(pem), "localhost".try_into().unwrap()).unwrap();
        let stream = filegrid_harness::connect(server.port_of("https"));
        StreamOwned::new(connection, stream)
    };
    let ask = |stream: &mut StreamOwned<ClientConnection, TcpStream>| -> std::io::Result<()> {
        stream.write_all(b"GET /.well-known/jwks.json HTTP/1.1\r\nHost: a\r\n\r\n")?;
        let mut answer = vec![0; 4096];
        let n = stream.read(&mut answer)?;
        assert!(answer[..n].starts_with(b"HTTP/1.1 200"));
        Ok(())
    };
    let answered = &AtomicUsize::new(0);
    std::thread::scope(|scope| {
        // The channel closes also if the test fails, so that the scope can end.
        let (running, ended) = mpsc::channel::<()>();
        // One connection stays open during all changes.
        let mut kept = connect(&old_pem);
        let kept = scope.spawn(move || {
            while ended.try_recv() == Err(TryRecvError::Empty) {
                ask(&mut kept).unwrap();
                answered.fetch_add(1, Ordering::Relaxed);
            }
            kept.conn.peer_certificates().unwrap()[0].to_vec()
        });
        poll(|| answered.load(Ordering::Relaxed) >= 50);
        let (new_pem, new) = make();
        signal::send(server.pid(), Signal::HUP);
        // Clients that trust only the new certificate can connect once it is in use.
        Patience::USUAL.poll(|| ask(&mut connect(&new_pem)));
        assert_ne!(old, new);
        let (by_watch_pem, _) = make();
        Patience::new(50, 120).poll(|| ask(&mut connect(&by_watch_pem)));
        drop(running);
        assert_eq!(kept.join().unwrap(), old);
    });
}

#[test]
fn a_certificate_raises_an_alarm_only_near_the_end_of_its_lifetime() {
    let (directory, key) = (tempfile::tempdir().unwrap(), rcgen::KeyPair::generate().unwrap());
    let (now, day) = (
        UNIX_EPOCH + UNIX_EPOCH.elapsed().unwrap(),
        Duration::from_secs(86_400),
    );
    let cases = [(4, 2, false), (5, 1, true), (350, 15, false), (352, 13, true)];
    let files = cases.map(|(age_days, left_days, _)| {
        let mut parameters = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        parameters.not_before = (now - day * age_days).into();
        parameters.not_after = (now + day * left_days).into();
        let file = directory.path().join(format!("{left_days}.pem"));
        std::fs::write(
            &file,
            key.serialize_pem() + &parameters.self_signed(&key).unwrap().pem(),
        )
        .unwrap();
        file.display().to_string()
    });
    let list = files.join(",");
    let server = filegrid_harness::Server::start_with(&[("tls_certificates", &list), ("tls_keys", &list)]);
    let status = server.ask_admin(
        server.operator_token(),
        "GET",
        "/admin/status",
        &serde_json::Value::Null,
    );
    let alarms = status.json()["items"][0]["alarms"].to_string();
    for (file, (.., is_ending)) in files.iter().zip(cases) {
        assert_eq!(alarms.contains(file), is_ending, "{file}: {alarms}");
        let warning_s = server.metric(&format!(
            "filegrid_certificate_warning_timestamp_seconds{{file=\"{file}\"}}"
        ));
        assert_eq!(
            UNIX_EPOCH + Duration::from_secs_f64(warning_s) < now,
            is_ending,
            "{file}"
        );
    }
}
