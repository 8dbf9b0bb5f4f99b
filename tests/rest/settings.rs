//! Tests of mistakes in settings and variables, and of connections during the start.

use std::ffi::OsStr;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;
use std::time::Duration;

use filegrid_harness::process::{Running, spawn};
use filegrid_harness::{
    Patience, Server, failed_start, node_command, node_command_with, ports, with_timeouts,
};

const LISTENERS: [&str; 7] = ["listen", "listen_tls", "admin", "metrics", "ftp", "ftps", "sftp"];

/// Starts a node that must fail, and returns its standard error.
fn refusal(variables: &[(&str, &[u8])]) -> String {
    let directory = tempfile::tempdir().unwrap();
    let variables = variables
        .iter()
        .map(|(name, value)| (name, OsStr::from_bytes(value)));
    let output = failed_start(node_command(&directory.path().join("data")).envs(variables), "");
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn settings_of_the_first_version_start_a_node() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("filegrid.toml");
    std::fs::write(&file, "metadata_plain_text = false\n").unwrap();
    let server = Server::start_by(&[], |command| {
        command.arg("--config").arg(&file);
    });
    server.put("/a", b"1");
    let said = refusal(&[("FILEGRID_METADATA_MEMBERS", b"1@127.0.0.1:1")]);
    assert!(said.contains("secret_file, which replaces plain_text"), "{said}");
    let variables = [("FILEGRID_SHARDS".to_owned(), "127".to_owned())];
    let config = filegrid::config::load(
        None,
        variables.into_iter(),
        filegrid::config::Overrides::default(),
    )
    .unwrap();
    assert_eq!(config.warnings.len(), usize::from(config.shards < 127));
}

#[test]
fn only_variables_that_nearly_name_a_setting_are_reported() {
    let foreign = [
        "port",
        "service_host",
        "service_port_ftp",
        "ftp_port",
        "seeds",
        "meta_id",
        "token",
        "url",
    ];
    let mut settings = foreign.map(|name| (name, "1")).to_vec();
    settings.extend([("ftp_tsl", "required"), ("low_water", "1")]);
    let mut server = Server::start_by(&settings, |command| {
        command.env(OsStr::from_bytes(b"N\xe4ME"), OsStr::from_bytes(b"M\xfcller"));
    });
    server.expect_log("FILEGRID_FTP_TSL, which is not a setting; did you mean FILEGRID_FTP_TLS?");
    server.expect_log("did you mean FILEGRID_LOW_WATER_MIB?");
}

#[test]
fn a_setting_that_is_not_utf8_is_refused() {
    let said = refusal(&[("FILEGRID_SECRETS_KEY", b"schl\xfcssel")]);
    assert!(
        said.contains("FILEGRID_SECRETS_KEY") && said.contains("not UTF-8"),
        "{said}"
    );
}

#[test]
fn no_log_filter_hides_the_cause_of_an_exit() {
    for (filter, is_named) in [
        (&b"warning"[..], true),
        (b"access=loud", true),
        (b"\xfc", true),
        (b"off", false),
        (b"access", false),
        (b"warn,access=off", false),
    ] {
        let said = refusal(&[("FILEGRID_LOG", filter), ("FILEGRID_FTP_TLS", b"yes")]);
        assert_eq!(said.matches("ftp_tls").count(), 1, "{said}");
        assert_eq!(said.contains("FILEGRID_LOG"), is_named, "{said}");
    }
}

#[test]
fn origins_match_as_people_write_them_or_are_reported() {
    let origins = r#"["https://a.example/", "HTTPS://B.example:443", "https://c.example/app", "null"]"#;
    let mut server = Server::start_with(&[("cors_origins", origins)]);
    server.expect_log(r#"cors_origins: "https://c.example/app" matches no page"#);
    for (origin, is_allowed) in [
        ("https://a.example", true),
        ("https://b.example", true),
        ("null", true),
        ("https://c.example", false),
    ] {
        let reply = server.request("", "OPTIONS", "/api/upload", &[("Origin", origin)], b"");
        assert_eq!(
            reply.field("access-control-allow-origin").is_some(),
            is_allowed,
            "{origin}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_first_connection_of_each_listener_is_served() {
    for listener in LISTENERS {
        let directory = tempfile::tempdir().unwrap();
        let address = ports::reserve_address();
        let text = address.to_string();
        let settings = LISTENERS.map(|name| (name, if name == listener { text.as_str() } else { "off" }));
        let mut command = node_command_with(&directory.path().join("data"), &settings);
        let mut node = Running(spawn(command.stdout(Stdio::null()).stderr(Stdio::null())));
        // The pause is short, so that the connection comes before the node is ready.
        let eager = Patience {
            pause: Duration::from_micros(50),
            ..Patience::USUAL
        };
        let mut stream = with_timeouts(eager.poll(|| {
            assert!(node.0.try_wait().unwrap().is_none(), "{listener}");
            TcpStream::connect(address)
        }));
        let request: &[u8] = match listener {
            "ftp" | "sftp" => b"",
            // An empty ClientHello, to which the server replies with an alert.
            "listen_tls" | "ftps" => b"\x16\x03\x01\x00\x04\x01\x00\x00\x00",
            _ => b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        };
        let reply = stream
            .write_all(request)
            .and_then(|()| stream.read_exact(&mut [0]));
        assert!(reply.is_ok(), "{listener}: {reply:?}");
    }
}
