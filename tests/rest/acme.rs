//! Tests of certificates by ACME, with the test authority Pebble and curl as a client.

use std::fs::File;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use filegrid_harness::process::{run, spawn};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{Server, poll, poll_eq, ports, wire};
use rustls::{ClientConnection, StreamOwned};
use serde_json::json;

const NAME: &str = "files.example.com";

/// Authority, and a name server that leads all names to this machine.
struct Authority {
    directory: tempfile::TempDir,
    /// First of the ports of the programs.
    port: u16,
    programs: Vec<Child>,
}

impl Authority {
    /// Creates a stopped authority.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        std::fs::write(directory.path().join("api.pem"), made.cert.pem()).unwrap();
        std::fs::write(directory.path().join("api.key"), made.signing_key.serialize_pem()).unwrap();
        Self {
            directory,
            port: ports::reserve(),
            programs: Vec::new(),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a node that wants a certificate of this authority, which does not run yet.
    fn start_node(&self) -> Server {
        let directory = format!("https://127.0.0.1:{}/dir", self.port);
        let mut server = Server::start_with(&[
            ("acme_names", NAME),
            ("acme_email", "you@example.com"),
            ("acme_directory", &directory),
            ("outbound_ca", self.path("api.pem").to_str().unwrap()),
        ]);
        server.allow_log("cannot get a certificate");
        assert!(connects(
            &server,
            "https",
            "localhost",
            &server.data().join("tls/self-made.pem")
        ));
        server
    }

    /// Starts the authority, which checks names at `tls_port`, and lets the node order again.
    fn start(&mut self, server: &Server, tls_port: u16, validity_s: u32) {
        let (names, management) = (self.port + 1, self.port + 2);
        let config = json!({"pebble": {
            "listenAddress": format!("127.0.0.1:{}", self.port),
            "managementListenAddress": format!("127.0.0.1:{management}"),
            "certificate": self.path("api.pem"),
            "privateKey": self.path("api.key"),
            "httpPort": 1,
            "tlsPort": tls_port,
            "certificateValidityPeriod": validity_s,
        }});
        std::fs::write(self.path("pebble.json"), config.to_string()).unwrap();
        let names = format!("127.0.0.1:{names}");
        let mut name_server = Command::new("pebble-challtestsrv");
        name_server
            .args([
                "-dns01",
                &names,
                "-defaultIPv6",
                "",
                "-http01",
                "",
                "-https01",
                "",
            ])
            .args(["-tlsalpn01", "", "-management", "127.0.0.1:0"]);
        let mut pebble = Command::new("pebble");
        pebble
            .env("PEBBLE_VA_NOSLEEP", "1")
            .args(["-dnsserver", &names, "-config"])
            .arg(self.path("pebble.json"));
        for (command, log) in [(&mut name_server, "names.log"), (&mut pebble, "pebble.log")] {
            let log = File::create(self.path(log)).unwrap();
            let command = command.stdout(log.try_clone().unwrap()).stderr(log);
            self.programs.push(spawn(command));
        }
        let root = format!("https://127.0.0.1:{management}/roots/0");
        poll(|| {
            let mut curl = Command::new("curl");
            curl.args(["-sSf", &root, "--cacert"]).arg(self.path("api.pem"));
            let output = run(curl.arg("-o").arg(self.path("root.pem")));
            output.status.success()
        });
        signal::send(server.pid(), Signal::HUP);
    }

    /// Returns the certificate of the node, if it is one of this authority.
    fn certificate(&self, server: &Server) -> Option<Vec<u8>> {
        let config = wire::config(&std::fs::read(self.path("root.pem")).unwrap());
        let connection = ClientConnection::new(config, NAME.try_into().unwrap()).unwrap();
        let stream = TcpStream::connect(("127.0.0.1", server.port_of("https"))).unwrap();
        let mut stream = StreamOwned::new(connection, stream);
        stream.conn.complete_io(&mut stream.sock).ok()?;
        Some(stream.conn.peer_certificates()?[0].to_vec())
    }
}

impl Drop for Authority {
    fn drop(&mut self) {
        for program in &mut self.programs {
            let _ = program.kill();
            let _ = program.wait();
        }
    }
}

/// Returns true if curl connects to a listener under this name, and trusts its certificate by `ca`.
fn connects(server: &Server, scheme: &str, name: &str, ca: &Path) -> bool {
    let port = server.port_of(scheme);
    let (user, path) = if scheme == "https" {
        ("", "/.well-known/jwks.json")
    } else {
        ("anna:secret@", "/")
    };
    let mut curl = Command::new("curl");
    curl.args(["-sSf", "--ssl-reqd"])
        .args(["--resolve", &format!("{name}:{port}:127.0.0.1")])
        .arg("--cacert")
        .arg(ca)
        .arg(format!("{scheme}://{user}{name}:{port}{path}"));
    run(&mut curl).status.success()
}

#[test]
#[ignore = "needs pebble, pebble-challtestsrv, curl"]
fn clients_trust_the_certificate_of_an_authority() {
    let mut authority = Authority::new();
    let mut server = authority.start_node();
    server.add_account("anna", "secret", "/", "RW");
    authority.start(&server, server.port_of("https"), 86_400);
    let root = authority.path("root.pem");
    poll(|| connects(&server, "https", NAME, &root));
    for scheme in ["ftp", "ftps"] {
        assert!(connects(&server, scheme, NAME, &root), "{scheme}");
    }
    let count = |server: &Server, text: &str| server.log().matches(text).count();
    let valid = "the certificate of the authority is valid";
    poll_eq!(count(&server, valid), 1);
    let issued = authority.certificate(&server);
    server.stop_and_restart();
    // The node logs this after it has decided not to order.
    poll_eq!(count(&server, valid), 2);
    assert_eq!(authority.certificate(&server), issued);
    assert_eq!(count(&server, "the authority has issued a certificate"), 1);
    let files = std::fs::read_dir(server.data().join("acme")).unwrap();
    for file in files.flat_map(|authority| std::fs::read_dir(authority.unwrap().path()).unwrap()) {
        let file = file.unwrap();
        let mode = file.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{:?}", file.path());
    }
}

#[test]
#[ignore = "needs pebble, pebble-challtestsrv, curl"]
fn certificates_are_renewed() {
    let mut authority = Authority::new();
    let server = authority.start_node();
    authority.start(&server, server.port_of("https"), 12);
    let mut first = None;
    poll(|| {
        first = authority.certificate(&server);
        first.is_some()
    });
    poll(|| {
        authority
            .certificate(&server)
            .is_some_and(|next| Some(next) != first)
    });
}

#[test]
#[ignore = "needs pebble, pebble-challtestsrv, curl"]
fn a_refusal_is_explained_and_the_node_keeps_its_certificate() {
    let mut authority = Authority::new();
    let mut server = authority.start_node();
    server.expect_log("cannot get a certificate");
    // Nobody listens there, like behind a firewall.
    let closed = ports::reserve();
    authority.start(&server, closed, 86_400);
    let reason = format!("{NAME}: Failed to connect to 127.0.0.1:{closed} for the tls-alpn-01 challenge");
    poll(|| server.log().contains(&reason));
    let own = server.data().join("tls/self-made.pem");
    assert!(connects(&server, "https", "localhost", &own));
}
