//! Tests of SSH logins, session timeouts, and permitted channels.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use filegrid_harness::ftp::Ftp;
use filegrid_harness::limits::set_limits;
use filegrid_harness::process::run;
use filegrid_harness::sftp::{
    FAILURE, NAME, OK, PASSWORD, PUT, Sftp, Trusting, account, login, runtime, server, server_with, until,
};
use filegrid_harness::{Server, connect, poll_eq, read_until_closed};
use rsa::signature::Signer as _;
use russh::client::{self, KeyboardInteractiveAuthResponse};
use russh::keys::agent::AgentIdentity;
use russh::keys::{HashAlg, PrivateKeyWithHashAlg, decode_secret_key};
use serde_json::json;

/// Creates a key with `ssh-keygen`. `kind` may end with a size, as in `ecdsa-384`.
fn key(server: &Server, kind: &str) -> (russh::keys::PrivateKey, String) {
    // The client library cannot read some keys: one in hundreds is shorter than it expects.
    loop {
        let directory = filegrid_harness::directory(server, "keys");
        let path = directory.join(kind);
        let _ = std::fs::remove_file(&path);
        let mut command = std::process::Command::new("ssh-keygen");
        for (option, value) in ["-t", "-b"].into_iter().zip(kind.split('-')) {
            command.args([option, value]);
        }
        command.args(["-q", "-N", "", "-f"]).arg(&path);
        filegrid_harness::process::assert_success(&run(&mut command));
        let private = std::fs::read_to_string(&path).unwrap();
        let public = std::fs::read_to_string(path.with_extension("pub")).unwrap();
        let public: Vec<_> = public.split(' ').take(2).collect();
        if let Ok(private) = decode_secret_key(&private, None) {
            return (private, public.join(" "));
        }
    }
}

async fn by_key(server: &Server, name: &str, key: &russh::keys::PrivateKey, hash: Option<HashAlg>) -> bool {
    let config = Arc::new(client::Config::default());
    let address = ("127.0.0.1", server.port_of("sftp"));
    let mut session = client::connect(config, address, Trusting).await.unwrap();
    let key = PrivateKeyWithHashAlg::new(Arc::new(key.clone()), hash);
    session.authenticate_publickey(name, key).await.unwrap().success()
}

#[test]
#[ignore = "needs ssh-keygen"]
fn keys_of_all_kinds_open_their_account_alone() {
    let server = server();
    let runtime = runtime();
    for kind in ["ed25519", "ecdsa", "ecdsa-384", "ecdsa-521", "rsa"] {
        let (private, public) = key(&server, kind);
        let new = json!({"Username": kind, "RsaKey": public, "Chroot": "/", "AccessRights": "RO"});
        server.call("/ftpaccounts/create", new);
        let hash = (kind == "rsa").then_some(HashAlg::Sha512);
        until(|| {
            runtime
                .block_on(by_key(&server, kind, &private, hash))
                .then_some(())
        });
        assert!(!runtime.block_on(by_key(&server, NAME, &private, hash)));
        if kind == "rsa" {
            assert!(runtime.block_on(by_key(&server, kind, &private, Some(HashAlg::Sha256))));
            assert!(
                !runtime.block_on(by_key(&server, kind, &private, None)),
                "SHA-1 must be rejected"
            );
        }
        // The account has no password, so every password must be rejected.
        assert!(runtime.block_on(login(&server, kind, "")).is_err());
    }
}

/// Signs with an RSA key, and drops the first byte of each signature.
struct ShorteningSigner {
    key: russh::keys::PrivateKey,
    dropped: Option<u8>,
}

impl russh::Signer for ShorteningSigner {
    type Error = russh::SendError;

    async fn auth_sign(
        &mut self,
        _: &AgentIdentity,
        hash: Option<HashAlg>,
        request: Vec<u8>,
    ) -> Result<Vec<u8>, Self::Error> {
        let string = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_be_bytes(), bytes].concat();
        let signature = (self.key.key_data().rsa().unwrap(), hash).sign(&request);
        let (first, rest) = signature.as_bytes().split_first().unwrap();
        self.dropped = Some(*first);
        let fields = [string(signature.algorithm().as_str().as_bytes()), string(rest)];
        Ok([request, string(&fields.concat())].concat())
    }
}

/// Creates the account `rsa`. At least every fourth signature of its key begins with a zero byte.
fn account_with_odd_rsa_key(server: &Server) -> russh::keys::PrivateKey {
    let (private, public) = key(server, "rsa-2058");
    let new = json!({"Username": "rsa", "RsaKey": public, "Chroot": "/", "AccessRights": "RO"});
    server.call("/ftpaccounts/create", new);
    until(|| (runtime().block_on(by_key(server, "rsa", &private, Some(HashAlg::Sha512)))).then_some(()));
    private
}

#[test]
#[ignore = "needs ssh-keygen"]
fn an_rsa_signature_may_lack_its_first_byte_only_if_that_is_zero() {
    let (server, runtime) = (server(), runtime());
    let (key, mut outcomes) = (account_with_odd_rsa_key(&server), BTreeSet::new());
    let (public, mut signer) = (key.public_key().clone(), ShorteningSigner { key, dropped: None });
    while outcomes.len() < 2 {
        let is_in = runtime.block_on(async {
            let address = ("127.0.0.1", server.port_of("sftp"));
            let mut session = client::connect(Arc::default(), address, Trusting).await.unwrap();
            let login = session.authenticate_publickey_with(
                "rsa",
                public.clone(),
                Some(HashAlg::Sha256),
                &mut signer,
            );
            login.await.unwrap().success()
        });
        assert_eq!(is_in, signer.dropped.take().unwrap() == 0);
        outcomes.insert(is_in);
    }
}

#[test]
#[ignore = "needs ssh-keygen, psftp, puttygen"]
fn putty_logs_in_with_an_rsa_key_each_time() {
    let server = server();
    account_with_odd_rsa_key(&server);
    let home = filegrid_harness::directory(&server, "keys");
    let putty = |program: &str, arguments: &str| {
        let mut command = std::process::Command::new(program);
        command
            .args(arguments.split(' '))
            .current_dir(&home)
            .env("HOME", &home);
        filegrid_harness::process::assert_success(&run(&mut command))
    };
    putty("puttygen", "rsa-2058 -o key.ppk");
    std::fs::write(home.join("commands"), "pwd\n").unwrap();
    let host_key = std::fs::read_to_string(server.data().join("ssh/ed25519")).unwrap();
    let fingerprint = decode_secret_key(&host_key, None)
        .unwrap()
        .fingerprint(HashAlg::Sha256);
    let port = server.port_of("sftp");
    for _ in 0..20 {
        putty(
            "psftp",
            &format!("-batch -hostkey {fingerprint} -P {port} -i key.ppk -b commands rsa@127.0.0.1"),
        );
    }
}

/// Logs in as JSch 0.1.55 does with an RSA key: it signs with SHA-1, then sends an empty password.
async fn as_jsch(server: &Server, name: &str, key: &russh::keys::PrivateKey) -> bool {
    let address = ("127.0.0.1", server.port_of("sftp"));
    let mut session = client::connect(Arc::default(), address, Trusting).await.unwrap();
    let key = PrivateKeyWithHashAlg::new(Arc::new(key.clone()), None);
    if session.authenticate_publickey(name, key).await.unwrap().success() {
        return true;
    }
    session
        .authenticate_keyboard_interactive_start(name, None::<String>)
        .await
        .unwrap();
    let answered = session
        .authenticate_keyboard_interactive_respond(vec![String::new()])
        .await;
    session
        .disconnect(russh::Disconnect::ByApplication, "", "")
        .await
        .unwrap();
    // The client's task sends that message only while the runtime runs.
    let _ = session.await;
    matches!(answered.unwrap(), KeyboardInteractiveAuthResponse::Success)
}

#[test]
#[ignore = "needs ssh-keygen"]
fn sha1_needs_the_setting_and_the_account_and_is_named_as_the_cause() {
    for old_clients in ["true", "false"] {
        let mut server = server_with(&[("sftp_old_clients", old_clients)]);
        let (private, public) = key(&server, "rsa-2048");
        for (name, allows) in [("allowed", true), ("strict", false)] {
            let new = json!({
                "Username": name, "RsaKey": public, "Chroot": "/", "AccessRights": "RO", "AllowSha1": allows,
            });
            server.call("/ftpaccounts/create", new);
            until(|| {
                runtime()
                    .block_on(by_key(&server, name, &private, Some(HashAlg::Sha256)))
                    .then_some(())
            });
            let works = allows && old_clients == "true";
            assert_eq!(
                runtime().block_on(as_jsch(&server, name, &private)),
                works,
                "{name}"
            );
        }
        let is_cause = |line: &str| line.contains("user=\"strict\"") && line.contains("signs with SHA-1");
        until(|| server.log().lines().any(is_cause).then_some(()));
        let is_blamed = |line: &str| line.contains("user=\"strict\"") && line.contains("the password");
        assert!(!server.log().lines().any(is_blamed), "{}", server.log());
        // A stop reports the failures that wait for the end of their minute.
        server.stop_and_restart();
        until(|| {
            let target = "/admin/history?actor=strict";
            let history = server.ask_admin(server.operator_token(), "GET", target, &json!(null));
            history
                .json()
                .to_string()
                .contains("signs with SHA-1")
                .then_some(())
        });
    }
}

#[test]
#[ignore = "needs ssh-keygen"]
fn an_account_logs_in_with_each_of_its_keys() {
    let (server, runtime) = (server(), runtime());
    let keys: Vec<_> = (0..3).map(|_| key(&server, "ed25519")).collect();
    let lines = |count: usize| {
        let lines = keys.iter().take(count).map(|(_, public)| public.as_str());
        lines.collect::<Vec<_>>().join("\n")
    };
    let new = json!({"Username": "robot", "RsaKey": lines(2), "Chroot": "/", "AccessRights": "RO"});
    let id = server.call("/ftpaccounts/create", new)["id"].clone();
    let logs_in = |index: usize| runtime.block_on(by_key(&server, "robot", &keys[index].0, None));
    until(|| logs_in(0).then_some(()));
    assert!(logs_in(1) && !logs_in(2));
    let change = json!({"Id": id, "RsaKey": lines(3)}).to_string();
    let kind = [("Content-Type", "application/json")];
    let changed = server.request(&server.token, "PATCH", "/ftpaccounts", &kind, change.as_bytes());
    assert_eq!(changed.status, 200, "{}", changed.text());
    until(|| logs_in(2).then_some(()));
}

#[test]
fn passwords_may_be_asked_for() {
    let server = server();
    runtime().block_on(async {
        let address = ("127.0.0.1", server.port_of("sftp"));
        let mut session = client::connect(Arc::default(), address, Trusting).await.unwrap();
        let full = format!("{NAME}@{}", server.association());
        for (password, right) in [("wrong", false), (PASSWORD, true)] {
            let asked = session
                .authenticate_keyboard_interactive_start(full.clone(), None)
                .await
                .unwrap();
            let KeyboardInteractiveAuthResponse::InfoRequest { prompts, .. } = asked else {
                panic!("{asked:?}")
            };
            assert!(prompts.len() == 1 && !prompts[0].echo);
            let answered = session
                .authenticate_keyboard_interactive_respond(vec![password.to_owned()])
                .await
                .unwrap();
            assert_eq!(
                matches!(answered, KeyboardInteractiveAuthResponse::Success),
                right
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn nobody_gets_in_without_a_right_password() {
    let server = server();
    runtime().block_on(async {
        let address = ("127.0.0.1", server.port_of("sftp"));
        let mut session = client::connect(Arc::default(), address, Trusting).await.unwrap();
        assert!(!session.authenticate_none(NAME).await.unwrap().success());
        for _ in 0..4 {
            assert!(
                !session
                    .authenticate_password(NAME, "wrong")
                    .await
                    .unwrap()
                    .success()
            );
        }
        let _ = session.authenticate_password(NAME, "wrong").await;
        let answer = session.authenticate_password(NAME, PASSWORD).await;
        assert!(
            answer.is_err() || session.is_closed(),
            "the server must close the connection: {answer:?}"
        );
        assert!(login(&server, "nobody", PASSWORD).await.is_err());
        // Failed logins over SSH delay FTP logins too, and vice versa.
        assert!(login(&server, NAME, "wrong").await.is_err());
        until_slowed(&server).await;
    });
}

async fn until_slowed(server: &Server) {
    for _ in 0..20 {
        assert!(login(server, NAME, "wrong").await.is_err());
        let mut ftp = connect(server.port_of("ftp"));
        let lines = format!("USER {NAME}\r\nPASS wrong\r\nQUIT\r\n");
        ftp.write_all(lines.as_bytes()).unwrap();
        if String::from_utf8_lossy(&read_until_closed(&mut ftp)).contains("421 ") {
            return;
        }
    }
    panic!("logins were not throttled");
}

#[test]
#[ignore = "slow"]
fn a_login_has_its_time() {
    let server = server_with(&[("sftp_login_timeout_s", "4")]);
    let (mut silent, mut slow) = (connect(server.port_of("sftp")), connect(server.port_of("sftp")));
    slow.write_all(b"SSH-2.0-slow\r\n").unwrap();
    assert_eq!(read_until_closed(&mut silent), b"SSH-2.0-filegrid\r\n");
    assert!(read_until_closed(&mut slow).starts_with(b"SSH-2.0-filegrid\r\n"));
    let mut sftp = Sftp::start(&server);
    // The timeout of a later connection proves that the session's own has passed.
    read_until_closed(&mut connect(server.port_of("sftp")));
    sftp.put("/f", b"who is in stays in");
}

#[test]
#[ignore = "slow"]
fn who_asks_for_nothing_is_sent_away() {
    let server = server_with(&[
        ("sftp_login_timeout_s", "5"),
        ("sftp_idle_timeout_s", "4"),
        ("sftp_keepalive_s", "1"),
    ]);
    let mut sftp = Sftp::start(&server);
    sftp.put("/f", b"whole");
    assert!(sftp.has_ended(), "keepalive replies must not count as requests");
}

#[test]
#[ignore = "slow"]
fn a_quiet_session_with_an_open_file_stays_within_its_limits() {
    let server = server_with(&[("sftp_login_timeout_s", "5"), ("sftp_idle_timeout_s", "4")]);
    let joe = account(&server, "joe", "/", "RW");
    let mut sftp = Sftp::start_as(&server, "joe");
    set_limits(&server, Some(joe), &json!({"maxSessions": 1, "maxBytes": 1000}));
    let files = ["/f", "/g", "/h"].map(|path| sftp.open(path, PUT));
    assert_eq!(sftp.write(&files[0], 0, b"whole"), OK);
    sftp.stay_quiet(Duration::from_secs(14));
    assert!(!Ftp::connect(&server).try_password("joe", PASSWORD));
    assert_eq!(sftp.write(&files[1], 0, &[0; 2000]), FAILURE);
    assert_eq!(sftp.close(&files[0]), OK);
    assert_eq!(server.get("/f").text(), "whole");
    let change = json!({"Id": joe, "Enabled": false});
    assert_eq!(
        server.ask(&server.token, "PATCH", "/ftpaccounts", &change).status,
        200
    );
    assert!(sftp.has_ended());
}

#[test]
#[ignore = "slow"]
fn a_session_ends_with_its_account_and_publishes_nothing() {
    let server = server();
    let joe = account(&server, "joe", "/", "RW");
    let mut anna = Sftp::start(&server);
    let mut sftp = Sftp::start_as(&server, "joe");
    let open = sftp.open("/f", PUT);
    assert_eq!(sftp.write(&open, 0, b"half"), OK);
    let change = json!({"Id": joe, "Enabled": false});
    let kind = [("Content-Type", "application/json")];
    let changed = server.request(
        &server.token,
        "PATCH",
        "/ftpaccounts",
        &kind,
        change.to_string().as_bytes(),
    );
    assert_eq!(changed.status, 200);
    assert!(sftp.has_ended());
    assert_eq!(server.get("/f").status, 404);
    anna.put("/g", b"others go on");
    assert!(runtime().block_on(login(&server, "joe", PASSWORD)).is_err());
}

#[test]
#[ignore = "slow"]
fn only_files_are_served() {
    let server = server();
    runtime().block_on(async {
        let session = login(&server, NAME, PASSWORD).await.unwrap();
        for command in ["ls", "sh -c 'id'", "/usr/lib/openssh/sftp-server"] {
            let mut channel = session.channel_open_session().await.unwrap();
            channel.exec(true, command).await.unwrap();
            let (mut errors, mut code) = (Vec::new(), None);
            while let Some(message) = channel.wait().await {
                match message {
                    russh::ChannelMsg::ExtendedData { data, .. } => errors.extend_from_slice(&data),
                    russh::ChannelMsg::ExitStatus { exit_status } => code = Some(exit_status),
                    _ => {}
                }
            }
            assert_eq!(code, Some(1));
            assert!(String::from_utf8(errors).unwrap().contains("sftp"));
        }
        assert!(
            session
                .channel_open_direct_tcpip("127.0.0.1", 1, "127.0.0.1", 1)
                .await
                .is_err()
        );
        assert!(session.tcpip_forward("127.0.0.1", 0).await.is_err());
        let mut open = Vec::new();
        while let Ok(channel) = session.channel_open_session().await {
            open.push(channel);
        }
        assert_eq!(open.len(), 10);
        // Closed channels do not count towards the limit.
        let session = login(&server, NAME, PASSWORD).await.unwrap();
        for _ in 0..12 {
            let mut channel = session.channel_open_session().await.unwrap();
            channel.request_subsystem(true, "sftp").await.unwrap();
            channel.eof().await.unwrap();
            while channel.wait().await.is_some() {}
        }
    });
}

#[test]
#[ignore = "slow"]
fn host_keys_are_kept_over_a_restart() {
    let mut server = server();
    let fingerprints = |server: &Server| {
        let log = server.log();
        let lines = log.lines().filter_map(|line| line.split_once("fingerprint="));
        lines
            .map(|(_, fingerprint)| fingerprint.to_owned())
            .collect::<Vec<_>>()
    };
    let first = fingerprints(&server);
    assert_eq!(first.len(), 3, "{first:?}");
    server.stop_and_restart();
    // The node logs them a moment after it listens.
    poll_eq!(fingerprints(&server).len(), 6);
    let both = fingerprints(&server);
    assert_eq!(both, [first.clone(), first].concat());
}
