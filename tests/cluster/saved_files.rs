//! Tests of configurations, certificates and keys in the forms in which people save them.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use filegrid_harness::{Server, failed_start, node_command, wire};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};

use crate::cluster::import_accounts::{HASH, Workplace};

const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIJAjRd3RacziVnVOz9qHDDRQKnsxTc4KFNulJRaqEcJM";

/// Returns a text as PowerShell saves it.
fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Returns [`KEY`] as PuTTYgen saves it.
fn rfc4716() -> String {
    let (first, second) = KEY.split_at(64);
    format!(
        "---- BEGIN SSH2 PUBLIC KEY ----\nComment: \"of \\\nanna\"\n{first}\n{second}\n---- END SSH2 PUBLIC KEY ----\n"
    )
}

/// Returns the message of a node that must refuse a setting.
fn refusal(directory: &Path, settings: &[(&str, &str)]) -> String {
    let mut command = node_command(Path::new("data"));
    command.current_dir(directory).envs(settings.iter().copied());
    String::from_utf8(failed_start(&command, "").stderr).unwrap()
}

#[test]
#[ignore = "slow"]
fn filegridctl_reads_files_that_windows_has_saved() {
    let place = Workplace::new();
    place.write("ctl.toml", utf16("cluster = \"filegrid\"\n"));
    place.write("key.pub", utf16(&rfc4716()));
    let password = place.write("password", utf16("a long secret\n"));
    let mut create =
        place.command("--config ctl.toml account create anna --access RO --key key.pub --password-stdin");
    let created = create.stdin(File::open(password).unwrap()).output().unwrap();
    assert!(created.status.success(), "{created:?}");
    let anna = place.account("anna");
    assert_eq!([&anna["hasKey"], &anna["hasPassword"]], [true, true]);
    place.write("vsftpd.conf", "\u{feff}download_enable=NO\r\nlocal_root=/a\r\n");
    place.write("users", utf16(&format!("bert:{HASH}\n")));
    assert_eq!(
        place.import("vsftpd users --vsftpd-conf vsftpd.conf"),
        ["bert RO true"]
    );
    // The first setting counts.
    assert_eq!(place.account("bert")["rights"], serde_json::json!(["list"]));
    place.write("ctl.toml", b"\n# caf\xe9\n");
    assert!(
        place
            .failure("--config ctl.toml account list")
            .contains("line 2 is not UTF-8")
    );
}

#[test]
fn public_keys_are_converted_or_their_form_is_named() {
    let server = Server::start();
    let token = server.login(server.keys());
    let create = |key: &str| {
        let account = json!({"Username": "anna", "RsaKey": key, "Chroot": "/", "AccessRights": "RO"});
        server.json(&token, "/ftpaccounts/create", &account)
    };
    let block = |label: &str| {
        format!(
            "-----BEGIN {label}-----\n{}-----END {label}-----\n",
            "c2VjcmV0\n".repeat(20)
        )
    };
    for (key, cause) in [
        (block("OPENSSH PRIVATE KEY"), "is a private key"),
        (
            "PuTTY-User-Key-File-3: ssh-rsa\nc2VjcmV0".to_owned(),
            "is a private key",
        ),
        (block("PUBLIC KEY"), "ssh-keygen -i -m PKCS8"),
        (
            format!("# mine\nfrom=\"10.*\" ssh-ed25519 {KEY}"),
            "line 2: it has options",
        ),
        ("ssh-dss c2VjcmV0".to_owned(), "is not supported"),
        ("# only a comment".to_owned(), "has no key"),
    ] {
        let response = create(&key);
        let text = response.text();
        assert_eq!(response.status, 400);
        assert!(
            text.contains("RsaKey") && text.contains(cause) && !text.contains("c2VjcmV0"),
            "{text}"
        );
    }
    let both = format!("\u{feff}# keys\n{}\nssh-ed25519\u{a0}{KEY}", rfc4716()).replace('\n', "\r\n");
    assert_eq!(create(&both).status, 200);
    let account: Value = server
        .request(&token, "GET", "/ftpaccounts/id/1", &[], b"")
        .json();
    assert_eq!(
        account["rsaKey"],
        format!("ssh-ed25519 {KEY} of anna\nssh-ed25519 {KEY}")
    );
}

#[test]
#[ignore = "slow"]
fn a_node_serves_a_whole_chain_from_one_untidy_file_and_warns_of_expiry() {
    let authority = |name: &str| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters
    };
    let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let root = CertifiedIssuer::self_signed(authority("root"), new_key()).unwrap();
    let middle = CertifiedIssuer::signed_by(authority("middle"), new_key(), &root).unwrap();
    let (key, parameters) = (
        new_key(),
        CertificateParams::new(["localhost".to_owned()]).unwrap(),
    );
    let own = parameters.signed_by(&key, &middle).unwrap();
    let mut old = authority("old");
    old.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let old = old.self_signed(&new_key()).unwrap();
    let blocks = [
        key.serialize_pem(),
        old.pem(),
        middle.pem().replace('\n', "\n  "),
        own.pem(),
    ];
    let directory = tempfile::tempdir().unwrap();
    let (file, config) = (
        directory.path().join("all.pem"),
        directory.path().join("filegrid.toml"),
    );
    fs::write(
        &file,
        utf16(&blocks.each_ref().map(|block| block.trim()).concat()),
    )
    .unwrap();
    let keys = ["tls_certificates", "tls_keys", "sftp_host_keys"];
    fs::write(
        &config,
        utf16(
            &keys
                .map(|key| format!("{key} = [\"{}\"]\n", file.display()))
                .concat(),
        ),
    )
    .unwrap();
    let mut server = Server::start_by(&[], |command| {
        command.arg("--config").arg(&config);
    });
    server.expect_log("a certificate has expired");
    let client = ClientConnection::new(
        wire::config(root.pem().as_bytes()),
        "localhost".try_into().unwrap(),
    );
    let stream = TcpStream::connect(("127.0.0.1", server.port_of("https"))).unwrap();
    StreamOwned::new(client.unwrap(), stream)
        .write_all(b"GET / HTTP/1.1\r\n")
        .unwrap();
}

#[test]
#[ignore = "needs openssl, ssh-keygen"]
fn other_forms_of_keys_are_named_with_the_converting_command() {
    let directory = tempfile::tempdir().unwrap();
    for line in [
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=a -keyout key -out own",
        "openssl pkcs12 -export -in own -inkey key -passout pass:secret -out pfx",
        "openssl pkcs8 -topk8 -in key -passout pass:secret -outform der -out pkcs8",
        "openssl rsa -in key -traditional -aes256 -passout pass:secret -out pkcs1",
        "openssl crl2pkcs7 -nocrl -certfile own -outform der -out p7b",
        "ssh-keygen -q -t ed25519 -N secret -f ssh",
    ] {
        let (program, arguments) = line.split_once(' ').unwrap();
        let mut command = Command::new(program);
        let output = command
            .args(arguments.split(' '))
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    for (chain, key, host_key, remedy) in [
        ("pfx", "pfx", "key", "openssl pkcs12"),
        ("own", "pkcs8", "key", "openssl pkey"),
        ("own", "pkcs1", "key", "openssl pkey"),
        ("p7b", "key", "key", "openssl pkcs7"),
        ("own", "key", "ssh", "ssh-keygen -p"),
        ("own", "key", "ssh.pub", "it is a public key"),
    ] {
        let settings = [
            ("FILEGRID_TLS_CERTIFICATES", chain),
            ("FILEGRID_TLS_KEYS", key),
            ("FILEGRID_SFTP_HOST_KEYS", host_key),
        ];
        let message = refusal(directory.path(), &settings);
        assert!(message.contains(remedy), "{message}");
    }
}
