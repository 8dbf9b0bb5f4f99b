//! A company's network in namespaces of its own: a proxy, broken IPv6, and self-signed servers.

use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind, Read, Result, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use filegrid_harness::partner::{PartnerKind, PartnerServer};
use filegrid_harness::process::{Running, assert_success, run, spawn};
use filegrid_harness::{poll, ports};
use filegrid_test_s3::{Request, Store, respond, serve_connection};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use tempfile::TempDir;

/// Host that the proxy allows. All three hosts lead to the same servers.
pub(super) const OUTSIDE: &str = "outside.test";
/// Host that the proxy refuses.
pub(super) const INSIDE: &str = "host.inside.test";
/// Host whose first nine addresses drop all packets.
pub(super) const HALF_DEAD: &str = "half-dead.test";
/// Text in the replies of the imitated servers.
pub(super) const GREETING: &str = "hello from the server";
/// Variable that is set inside of the namespaces.
const ISOLATED: &str = "FILEGRID_TEST_ISOLATED";

/// Runs the current test again in new namespaces, where `test` gets the network.
pub(super) fn with_network(test: impl FnOnce(&Network)) {
    if std::env::var_os(ISOLATED).is_some() {
        return test(&Network::start());
    }
    let hosts = tempfile::NamedTempFile::new().unwrap();
    let mut lines: Vec<_> = (2..=10)
        .map(|last| format!("2001:db8::{last} {HALF_DEAD}\n"))
        .collect();
    lines.push(format!("127.0.0.1 localhost {OUTSIDE} {INSIDE} {HALF_DEAD}\n"));
    fs::write(&hosts, lines.concat()).unwrap();
    let script = r#"ip link add void arp off type veth peer name end
        for link in lo void end; do ip link set $link up; done
        ip address add 2001:db8::1/64 dev void nodad
        ip address add 198.51.100.1/32 dev void
        mount --bind "$0" /etc/hosts
        exec "$@""#;
    let mut command = Command::new("unshare");
    command
        .args(["--net", "--mount", "sh", "-ec", script])
        .arg(hosts.path());
    command.arg(std::env::current_exe().unwrap());
    command.args(["--ignored", "--exact", std::thread::current().name().unwrap()]);
    command
        .env_clear()
        .envs(std::env::vars().filter(|(name, _)| !name.starts_with("AWS_")));
    let output = assert_success(&run(command.envs([(ISOLATED, "1"), ("RESOLV_MULTI", "on")])));
    assert!(output.contains(" 1 passed"), "{output}");
}

/// The servers, or their ports.
pub(super) struct Network {
    /// Path of the certificate.
    pub(super) certificate: String,
    /// tinyproxy, which demands the login `anna:secret`.
    pub(super) proxy: u16,
    pub(super) http: u16,
    pub(super) https: u16,
    pub(super) smtps: u16,
    pub(super) scanner: u16,
    pub(super) sftp: PartnerServer,
    pub(super) ftp: PartnerServer,
    _resources: (Running, TempDir),
}

impl Network {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out certificate \
             -addext subjectAltName=DNS:{OUTSIDE},DNS:{INSIDE},DNS:{HALF_DEAD}"
        );
        assert_success(&run(Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&directory)));
        let pem = ["key", "certificate"]
            .map(|name| fs::read(path(name)).unwrap())
            .concat();
        let chain = vec![CertificateDer::from_pem_slice(&pem).unwrap()];
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth();
        let tls = Arc::new(
            tls.with_single_cert(chain, PrivateKeyDer::from_pem_slice(&pem).unwrap())
                .unwrap(),
        );
        let encrypt =
            move |stream| StreamOwned::new(ServerConnection::new(Arc::clone(&tls)).unwrap(), stream);

        let mut ftp = PartnerServer::start(PartnerKind::Vsftpd);
        fs::write(ftp.root().with_file_name("tls.pem"), pem).unwrap();
        ftp.reconfigure(|config| config);
        ftp.target["certificate"].take();

        let proxy = ports::reserve();
        fs::write(path("filter"), INSIDE).unwrap();
        let config = format!("Listen 127.0.0.1\nPort {proxy}\nBasicAuth anna secret\nFilter \"filter\"\n");
        fs::write(path("config"), config).unwrap();
        let mut tinyproxy = Command::new("tinyproxy");
        tinyproxy.args(["-d", "-c", "config"]).current_dir(&directory);
        let tinyproxy = Running(spawn(tinyproxy.stdout(Stdio::null())));
        poll(|| TcpStream::connect(("127.0.0.1", proxy)).is_ok());

        let first = (HALF_DEAD, proxy).to_socket_addrs().unwrap().next().unwrap();
        let dead = TcpStream::connect_timeout(&first, Duration::from_millis(50));
        assert_eq!(dead.unwrap_err().kind(), ErrorKind::TimedOut);

        let store = Arc::new(Store::open(&path("store")).unwrap());
        let answer = move |request: &Request, body: &[u8]| answer_http(&store, request, body);
        let (answer_plain, encrypt_mail) = (answer.clone(), encrypt.clone());
        Self {
            certificate: path("certificate").display().to_string(),
            proxy,
            http: listen(move |stream| serve_connection(stream, &answer_plain)),
            https: listen(move |stream| serve_connection(encrypt(stream), &answer)),
            smtps: listen(move |stream| serve_mail(encrypt_mail(stream))),
            scanner: listen(|mut stream| {
                write!(stream, "{GREETING}\0")?;
                stream.read_to_end(&mut Vec::new()).map(drop)
            }),
            sftp: PartnerServer::start(PartnerKind::OpenSsh),
            ftp,
            _resources: (tinyproxy, directory),
        }
    }
}

/// Serves each connection to the returned port on a thread of its own.
fn listen(serve: impl FnOnce(TcpStream) -> Result<()> + Clone + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let serve = serve.clone();
            std::thread::spawn(move || serve(stream?));
        }
    });
    port
}

/// Imitates a bucket, the metadata service of AWS, and below `/a/service` a service that refuses.
fn answer_http(store: &Store, request: &Request, body: &[u8]) -> Result<Vec<u8>> {
    let refusal = json!({"error": "invalid_client", "error_description": GREETING});
    let role = json!({"AccessKeyId": "a", "SecretAccessKey": "b", "Token": "c", "Expiration": "2099-01-01T00:00:00Z"});
    Ok(match request.key.as_str() {
        key if key.starts_with("service") => respond("400 Bad Request", "", &refusal.to_string()),
        "api/token" | "meta-data/iam/security-credentials/" => respond("200 OK", "", "role"),
        "meta-data/iam/security-credentials/role" => respond("200 OK", "", &role.to_string()),
        _ => store.respond(request, body)?,
    })
}

fn serve_mail(stream: impl Read + Write) -> Result<()> {
    let mut stream = BufReader::new(stream);
    // The greeting, and the replies to EHLO, MAIL and RCPT.
    for code in [220, 250, 250, 451] {
        write!(stream.get_mut(), "{code} {GREETING}\r\n")?;
        stream.read_line(&mut String::new())?;
    }
    Ok(())
}
