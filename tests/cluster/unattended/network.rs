//! Tests of transfers through proxies, and within a limit of sessions.

use std::fs;
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use filegrid_harness::process::{Running, assert_success, run, spawn};
use filegrid_harness::{Server, poll, ports, random_bytes};
use serde_json::json;

use super::proxy::{Proxy, page};
use super::{
    MIB, Machine, TIME_MS, assert_left_out, count, local_tree, log_in_as, uploads, write, write_all,
};

#[test]
#[ignore = "slow"]
fn no_status_of_a_proxy_makes_a_follower_skip_or_falsify_a_file() {
    let server = Server::start();
    server.call("/api/mkdir", json!({"Params": "/old"}));
    let statuses = Mutex::new(vec![521, 200, 404]);
    let proxy = Proxy::start(server.port, move |request| {
        let status = statuses
            .lock()
            .unwrap()
            .pop_if(|_| request.head.contains("/download/"));
        status.map_or_else(|| request.forward(), page)
    });
    let mut machine = Machine::new(&server);
    machine.ports = vec![proxy.port];
    let _follower = machine.follow(&[]);
    server.put("/old/order", b"1");
    poll(|| machine.copy.join("order").exists());
    assert_eq!(fs::read(machine.copy.join("order")).unwrap(), b"1");
}

#[test]
fn a_pull_passes_a_rate_limit_that_refuses_the_request_after_a_preparation() {
    let (server, is_exhausted) = (Server::start(), Mutex::new(false));
    let proxy = Proxy::start(server.port, move |request| {
        match std::mem::replace(
            &mut *is_exhausted.lock().unwrap(),
            request.head.contains("/prepare"),
        ) {
            true => page(429),
            false => request.forward(),
        }
    });
    let mut machine = Machine::new(&server);
    write_all(&machine.source, &["a", "b"]);
    machine.push(&[]);
    machine.ports = vec![proxy.port];
    assert_eq!(count(&machine.pull(&[]), "transferred"), 2);
}

#[test]
fn a_form_that_a_proxy_refuses_is_divided_unless_it_was_stored() {
    for forwards_all in [false, true] {
        let server = Server::start();
        let proxy = Proxy::start(server.port, move |request| {
            let fits = request.bytes.len() < 10_000;
            let reply = (fits || forwards_all).then(|| request.forward());
            reply.filter(|_| fits).unwrap_or_else(|| page(413))
        });
        let mut machine = Machine::new(&server);
        machine.ports = vec![proxy.port];
        write_all(&machine.source, &["a", "b"]);
        write(&machine.source, "large", &[0; 10_000], TIME_MS);
        let pushed = machine.push(&["--connections=1"]);
        if forwards_all {
            assert_eq!(count(&pushed, "transferred"), 3);
        } else {
            assert_left_out(&pushed, "/large", "replied 413 Payload Too Large: \"Back soon\"");
        }
        assert_eq!(
            uploads(&server),
            ["a", "b", "large"][..2 + usize::from(forwards_all)]
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_limit_of_one_session_fails_no_file() {
    let server = Server::start();
    let mut machine = Machine::new(&server);
    log_in_as(
        &mut machine,
        &server,
        json!({"AccessRights": "RW", "MaxSessions": 1}),
    );
    for (number, mib) in [64, 32, 3, 3, 3, 3, 3, 3, 3, 3].into_iter().enumerate() {
        write(
            &machine.source,
            &number.to_string(),
            &random_bytes(MIB, 1).repeat(mib),
            TIME_MS,
        );
    }
    assert_eq!(
        [machine.push(&[]), machine.pull(&[])].map(|result| count(&result, "transferred")),
        [10, 10]
    );
    assert_eq!(local_tree(&machine.copy, ""), local_tree(&machine.source, ""));
}

#[test]
#[ignore = "needs tinyproxy, openssl"]
fn a_client_uses_a_proxy_and_trusts_a_self_signed_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let [key, certificate] =
        ["key", "certificate"].map(|name| directory.path().join(name).display().to_string());
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key \
                   -out certificate -addext subjectAltName=IP:127.0.0.1";
    assert_success(&run(Command::new("openssl")
        .args(request.split(' '))
        .current_dir(&directory)));
    let server = Server::start_with(&[
        ("https", "127.0.0.1:0"),
        ("tls_certificates", &certificate),
        ("tls_keys", &key),
    ]);
    let (open, closed, port) = (server.port_of("https"), ports::reserve(), ports::reserve());
    let config = format!("Listen 127.0.0.1\nPort {port}\nBasicAuth anna secret\nConnectPort {open}\n");
    fs::write(directory.path().join("config"), config).unwrap();
    let mut tinyproxy = Command::new("tinyproxy");
    let _proxy = Running(spawn(
        tinyproxy
            .args(["-d", "-c", "config"])
            .current_dir(&directory)
            .stdout(Stdio::null()),
    ));
    poll(|| TcpStream::connect(("127.0.0.1", port)).is_ok());

    let mut machine = Machine::new(&server);
    machine.ports.clear();
    let document =
        json!({"accounts": {"acme": {"password": "a long password", "chroot": "/", "accessRights": "RO"}}});
    write(&machine.source, "large", &random_bytes(MIB, 1), TIME_MS);
    write(
        &machine.source,
        "partners.json",
        document.to_string().as_bytes(),
        TIME_MS,
    );
    let [right, wrong] = ["anna:secret@", ""].map(|login| format!("http://{login}127.0.0.1:{port}"));
    for words in [
        &["push", "source", "/old"][..],
        &["pull", "/old", "copy"],
        &["apply", "source/partners.json"],
    ] {
        let errors = |port: u16, variables: &[(&str, &str)]| {
            let mut command = machine.command(words);
            command
                .arg(format!("--server=https://127.0.0.1:{port}"))
                .env("SSL_CERT_FILE", &certificate);
            command.envs(["https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY"].map(|name| (name, "")));
            String::from_utf8(command.envs(variables.iter().copied()).output().unwrap().stderr).unwrap()
        };
        assert_eq!(errors(open, &[("FILEGRIDCTL_PROXY", &right)]), "");
        assert!(errors(open, &[("FILEGRIDCTL_PROXY", &wrong)]).contains("refused the tunnel with 407"));
        assert_eq!(errors(open, &[("HTTPS_PROXY", &wrong)]), "");
        let both = errors(closed, &[("HTTPS_PROXY", &right)]);
        assert!(
            both.contains("directly: ") && both.contains("with 403") && !both.contains("secret"),
            "{both}"
        );
        assert!(
            !errors(
                closed,
                &[("HTTPS_PROXY", &right), ("NO_PROXY", "a.test, 127.0.0.0/8")]
            )
            .contains("proxy")
        );
        assert!(errors(open, &[("SSL_CERT_FILE", "")]).contains("set SSL_CERT_FILE"));
    }
    assert_eq!(local_tree(&machine.copy, ""), local_tree(&machine.source, ""));
}
