//! Connections of the neighbours, which count their bytes.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use loadtest::profile::Operation;
use rustix::net::{AddressFamily, SocketType};
use serde_json::{Value, json};

use crate::http::{authorization, request_json};
use crate::servers::{Endpoint, Service, TwoAssociations};

/// Read and write timeout, after which an attack starts again.
const SILENCE: Duration = Duration::from_secs(1);
/// Password of the neighbour's accounts.
const PASSWORD: &str = "attack-4711";

/// Endpoints of the node, and the state of the neighbour that uses them.
pub(super) struct TargetNode {
    http: Endpoint,
    ftp: SocketAddr,
    sftp: SocketAddr,
    authorization: String,
    /// AssociationKey of the neighbour.
    association: String,
    /// ID of the retention rule that an attack uses.
    pub(super) rule: OnceLock<String>,
    bytes: AtomicU64,
    stopped: AtomicBool,
}

impl TargetNode {
    pub(super) fn of(tenants: &TwoAssociations) -> Result<Self, String> {
        let address = |service| {
            let door = tenants.running.door(service, Operation::Upload);
            let door = door.ok_or("the node has no endpoint for this protocol")?;
            Ok::<_, String>(SocketAddr::from((Ipv4Addr::LOCALHOST, door.target.port)))
        };
        Ok(Self {
            authorization: authorization(&tenants.other)?,
            http: tenants.other.clone(),
            ftp: address(Service::Ftp)?,
            sftp: address(Service::Sftp)?,
            association: tenants.other_key.clone(),
            rule: OnceLock::new(),
            bytes: AtomicU64::new(0),
            stopped: AtomicBool::new(false),
        })
    }

    /// Returns the number of bytes sent and received.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Sends a request to the REST API and returns the response.
    pub(super) fn ask(&self, route: &str, body: &Value) -> Result<Value, String> {
        request_json(&self.http, route, &self.authorization, body)
    }

    /// Creates an account. Ignores an existing one.
    pub(super) fn account(&self, name: &str, rights: &str) {
        let account = json!({"Username": name, "AccessRights": rights, "Chroot": "/", "Password": PASSWORD});
        drop(self.ask("/ftpaccounts/create", &account));
    }

    /// Connects to the REST API from a source address that depends on `network`.
    pub(super) fn http(self: &Arc<Self>, network: usize) -> std::io::Result<CountingStream> {
        CountingStream::connect(self, network, (Ipv4Addr::LOCALHOST, self.http.target.port).into())
    }

    pub(super) fn sftp(self: &Arc<Self>, network: usize) -> std::io::Result<CountingStream> {
        CountingStream::connect(self, network, self.sftp)
    }

    /// Returns the head of a request with a body of the given type and length.
    pub(super) fn head(&self, route: &str, media: &str, length: usize) -> String {
        format!(
            "POST {route} HTTP/1.1\r\nHost: a\r\nContent-Type: {media}\r\nContent-Length: {length}\r\n{}\r\n",
            self.authorization
        )
    }

    /// Opens an FTP session and logs in.
    pub(super) fn ftp(self: &Arc<Self>, network: usize, account: &str) -> std::io::Result<Ftp> {
        let mut ftp = Ftp {
            control: BufReader::new(CountingStream::connect(self, network, self.ftp)?),
            site: Arc::clone(self),
            network,
        };
        ftp.reply()?;
        ftp.command(&format!("USER {account}@{}", self.association))?;
        ftp.command(&format!("PASS {PASSWORD}"))?;
        Ok(ftp)
    }
}

/// Connection that counts its bytes.
pub(super) struct CountingStream {
    pub(super) stream: TcpStream,
    site: Arc<TargetNode>,
}

impl CountingStream {
    fn connect(site: &Arc<TargetNode>, network: usize, to: SocketAddr) -> std::io::Result<Self> {
        let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
        let [.., third, fourth] = (network + 256).to_be_bytes();
        rustix::net::bind(&socket, &SocketAddr::from(([127, third, fourth, 1], 0)))?;
        rustix::net::connect(&socket, &to)?;
        let stream = TcpStream::from(socket);
        stream.set_read_timeout(Some(SILENCE))?;
        stream.set_write_timeout(Some(SILENCE))?;
        stream.set_nodelay(true)?;
        Ok(Self {
            stream,
            site: Arc::clone(site),
        })
    }
}

impl Read for CountingStream {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.stream.read(buffer)?;
        self.site.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl Write for CountingStream {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let count = self.stream.write(bytes)?;
        self.site.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// FTP session.
pub(super) struct Ftp {
    control: BufReader<CountingStream>,
    site: Arc<TargetNode>,
    network: usize,
}

impl Ftp {
    /// Sends a command and returns the last line of its reply.
    pub(super) fn command(&mut self, line: &str) -> std::io::Result<String> {
        self.control
            .get_mut()
            .write_all(format!("{line}\r\n").as_bytes())?;
        self.reply()
    }

    pub(super) fn reply(&mut self) -> std::io::Result<String> {
        loop {
            let mut line = String::new();
            if self.control.read_line(&mut line)? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
            if line.as_bytes().get(3) == Some(&b' ') {
                return Ok(line);
            }
        }
    }

    /// Opens a data connection.
    pub(super) fn data(&mut self) -> std::io::Result<CountingStream> {
        let reply = self.command("EPSV")?;
        let port = reply.split('|').nth(3).and_then(|port| port.parse().ok());
        let port: u16 = port.ok_or_else(|| std::io::Error::other(reply))?;
        CountingStream::connect(&self.site, self.network, (Ipv4Addr::LOCALHOST, port).into())
    }
}
