//! Real servers that allow only some requests or algorithms.

use std::fs;
use std::io::{self, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;

use filegrid_harness::partner::{PartnerKind, PartnerServer};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::ssh_channels::run_clients;
use serde_json::json;

use crate::targets::api::patch;
use crate::targets::messages::{create, node};
use crate::targets::mirrors::get;
use crate::targets::partner_faults::outcome;
use crate::targets::partners::{open, read, write};
use crate::targets::rekeying::openssh;

/// Starts OpenSSH, which denies these requests.
fn openssh_without(requests: &str) -> PartnerServer {
    let mut server = PartnerServer::start(PartnerKind::OpenSsh);
    server.reconfigure(|config| config.replace("internal-sftp", &format!("internal-sftp -P {requests}")));
    server
}

/// Delivers a file to a new directory of a server that cannot show that a file is missing.
fn deliver_without_look_ups(server: &PartnerServer) {
    assert!(server.files().put("in/old", b"old"));
    run_clients(async {
        let partner = open(&server.target, &json!({}));
        assert!(partner.stat("in/a").await.unwrap_err().is_refusal());
        assert!(partner.list("in", &|_| true, 10).await.unwrap_err().is_refusal());
        let early = write(&*partner, "in/new/.a", b"payment", true).await;
        assert!(matches!(outcome(&early), "missing" | "not done"), "{early:?}");
        assert_eq!(partner.create_directories("in/new").await, Ok(()));
        assert_eq!(write(&*partner, "in/new/.a", b"payment", true).await, Ok(()));
        assert_eq!(partner.rename("in/new/.a", "in/a", true).await, Ok(()));
        assert_eq!(read(&*partner, "in/old").await.unwrap(), b"old");
        assert_eq!(partner.remove("in/old").await, Ok(()));
    });
    assert_eq!(fs::read(server.root().join("in/a")).unwrap(), b"payment");
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn openssh_without_look_ups_receives_files() {
    deliver_without_look_ups(&openssh_without("stat,lstat,fstat,opendir,realpath,fsync"));
}

#[test]
#[ignore = "needs vsftpd"]
fn vsftpd_without_listings_receives_files() {
    let mut server = PartnerServer::start(PartnerKind::Vsftpd);
    server.reconfigure(|config| config + "dirlist_enable=NO\n");
    deliver_without_look_ups(&server);
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn openssh_without_renames_causes_a_named_refusal() {
    let server = openssh_without("rename,posix-rename,remove");
    assert!(server.files().put("a", b"1"));
    run_clients(async {
        let refused = open(&server.target, &json!({})).rename("a", "b", true).await;
        assert_eq!(outcome(&refused), "not done");
        let error = refused.unwrap_err();
        assert!(
            error.is_refusal() && error.to_string().contains("refuses to rename /a"),
            "{error}"
        );
    });
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn a_server_with_only_nist_curves_is_reached() {
    for bits in [256, 384, 521] {
        let server = openssh(&format!("KexAlgorithms ecdh-sha2-nistp{bits}"));
        run_clients(async { assert_eq!(open(&server.target, &json!({})).connect().await, Ok(())) });
    }
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn old_algorithms_are_a_setting_of_one_target() {
    let node = node();
    for setting in [
        "KexAlgorithms diffie-hellman-group14-sha1",
        "Ciphers aes128-cbc",
        "Ciphers aes128-ctr\nMACs hmac-sha1",
    ] {
        let server = openssh(setting);
        let id = create(&node, &server.target, &json!({"oldAlgorithms": false}));
        assert_eq!(get(&node, &format!("/targets/{id}"))["oldAlgorithms"], false);
        let test = || node.call(&format!("/targets/{id}/test"), json!({"write": true}))["error"].clone();
        let error = test();
        assert!(
            error.as_str().unwrap().contains("set oldAlgorithms"),
            "{setting}: {error}"
        );
        // The credentials stay, since the host key does.
        assert_eq!(patch(&node, &id, &json!({"oldAlgorithms": true})).status, 200);
        assert_eq!(test(), json!(null), "{setting}");
    }
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn a_pinned_rsa_key_works_like_its_fingerprint() {
    let mut server = PartnerServer::start(PartnerKind::OpenSsh);
    let key = server.root().with_file_name("rsa");
    let generate = ["-q", "-t", "rsa", "-b", "2048", "-N", "", "-f"];
    assert_success(&run(Command::new("ssh-keygen").args(generate).arg(&key)));
    server.reconfigure(|config| format!("{config}HostKey {}\nHostKeyAlgorithms ssh-rsa\n", key.display()));
    let public = fs::read_to_string(key.with_extension("pub")).unwrap();
    let listed = assert_success(&run(Command::new("ssh-keygen").arg("-lf").arg(&key)));
    run_clients(async {
        for pin in [public.as_str(), listed.split(' ').nth(1).unwrap()] {
            assert_eq!(
                open(&server.target, &json!({"hostKey": pin})).connect().await,
                Ok(()),
                "{pin}"
            );
        }
        // The pinned key of another type is not that of this server.
        assert_eq!(
            outcome(&open(&server.target, &json!({})).connect().await),
            "login"
        );
    });
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn an_unreadable_banner_and_a_refused_session_are_named() {
    let banner = tempfile::NamedTempFile::new().unwrap();
    let server = openssh(&format!("Banner {}\nMaxSessions 0", banner.path().display()));
    for (text, expected) in [
        (&b"Nur f\xfcr Kunden\n"[..], "login banner"),
        (
            "Nur für Kunden\n".as_bytes(),
            "accepts the login, but refuses a session",
        ),
    ] {
        fs::write(&banner, text).unwrap();
        run_clients(async {
            let connected = open(&server.target, &json!({})).connect().await;
            assert_eq!(outcome(&connected), "not done");
            let error = connected.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        });
    }
}

/// Returns a port that leads one connection to a server, and first answers the client with a text.
fn with_preamble(server: &PartnerServer, text: Vec<u8>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let server = TcpStream::connect(format!("127.0.0.1:{}", server.target["port"])).unwrap();
    std::thread::spawn(move || {
        let (mut client, _) = listener.accept()?;
        client.peek(&mut [0])?;
        client.write_all(&text)?;
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &server, &mut &client));
            let _ = io::copy(&mut &client, &mut &server);
            server.shutdown(Shutdown::Both)
        })
    });
    port
}

#[test]
#[ignore = "needs sshd, ssh-keygen"]
fn a_server_may_send_pages_of_text_before_its_version() {
    let server = openssh("");
    let line = [&b"SSH f\xfcr Kunden, SSH-2.0-"[..], &[b'*'; 300], b"\r\n"].concat();
    run_clients(async {
        let connect = async |count| {
            let port = with_preamble(&server, line.repeat(count));
            open(&server.target, &json!({"port": port})).connect().await
        };
        assert_eq!(connect(100).await, Ok(()));
        let error = connect(300).await.unwrap_err().to_string();
        assert!(error.contains("does not announce SSH 2"), "{error}");
    });
}
