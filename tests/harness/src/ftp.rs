//! FTP client for tests that sends commands unchanged.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::connection::is_timeout;
use crate::wire::{self, Wire};
use crate::{Server, connect, with_timeouts};

/// Name of the account that [`server`] creates.
pub const NAME: &str = "anna";
/// Password of all accounts.
pub const PASSWORD: &str = "correct horse";

/// Starts a server with the account `anna`, which may write to the root directory.
pub fn server() -> Server {
    server_with(&[])
}

/// Starts a server like [`server`], with changes to its configuration.
pub fn server_with(settings: &[(&str, &str)]) -> Server {
    let mut server = Server::start_with(settings);
    // The server logs a warning for each upload that ends without close_notify.
    server.allow_log("without close_notify");
    account(&server, NAME, "/", "RW");
    server
}

/// Creates an account and returns its ID.
pub fn account(server: &Server, name: &str, root: &str, rights: &str) -> u64 {
    server.add_account(name, PASSWORD, root, rights)
}

/// Control connection.
pub struct Ftp {
    reader: BufReader<Wire>,
    /// TLS configuration with the session cache, once TLS is in use.
    pub tls: Option<Arc<ClientConfig>>,
    /// True if data connections use TLS.
    pub protected: bool,
    host: IpAddr,
}

impl Ftp {
    /// Connects and reads the greeting.
    pub fn connect(server: &Server) -> Self {
        Self::connect_to((Ipv4Addr::LOCALHOST, server.port_of("ftp")).into())
    }

    /// Connects to an address and reads the greeting.
    pub fn connect_to(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).unwrap())
    }

    /// Creates a client for an open connection and reads the greeting.
    pub fn over(stream: TcpStream) -> Self {
        let stream = with_timeouts(stream);
        let address = stream.peer_addr().unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Self {
            reader: BufReader::new(Wire::Plain(stream)),
            tls: None,
            protected: false,
            host: address.ip(),
        };
        assert_eq!(client.reply().0, 220);
        client
    }

    /// Connects and logs in as anna.
    pub fn login(server: &Server) -> Self {
        Self::login_as(server, NAME)
    }

    /// Connects and logs in to an account.
    #[track_caller]
    pub fn login_as(server: &Server, name: &str) -> Self {
        let mut client = Self::connect(server);
        assert!(client.try_login(name));
        client
    }

    /// Sends `USER` and `PASS`, and returns true if the server accepts them.
    pub fn try_login(&mut self, name: &str) -> bool {
        self.try_password(name, PASSWORD)
    }

    /// Tries to log in with another password than that of all accounts.
    pub fn try_password(&mut self, name: &str, password: &str) -> bool {
        self.expect(&format!("USER {name}"), 331);
        self.ask(&format!("PASS {password}")).0 == 230
    }

    /// Starts TLS on the control connection and enables it for data connections.
    pub fn secure(&mut self, server: &Server) {
        self.expect("AUTH TLS", 234);
        self.start_tls(server);
        self.expect("PBSZ 0", 200);
        self.expect("PROT P", 200);
        self.protected = true;
    }

    /// Performs the TLS handshake on the control connection.
    pub fn start_tls(&mut self, server: &Server) {
        let pem = std::fs::read(server.data().join("tls/self-made.pem")).unwrap();
        let config = wire::config(&pem);
        let plain = std::mem::replace(&mut self.reader, BufReader::new(Wire::None)).into_inner();
        let Wire::Plain(plain) = plain else {
            panic!("not plain")
        };
        self.reader = BufReader::new(secure(plain, &config));
        self.tls = Some(config);
    }

    /// Sends `AUTH TLS` and the TLS ClientHello in one packet.
    pub fn shake_at_once(&mut self, server: &Server) {
        let pem = std::fs::read(server.data().join("tls/self-made.pem")).unwrap();
        let config = wire::config(&pem);
        let plain = std::mem::replace(&mut self.reader, BufReader::new(Wire::None)).into_inner();
        let Wire::Plain(mut plain) = plain else {
            panic!("not plain")
        };
        let name = "localhost".try_into().unwrap();
        let mut connection = ClientConnection::new(config, name).unwrap();
        let mut flight = b"AUTH TLS\r\n".to_vec();
        connection.write_tls(&mut flight).unwrap();
        plain.write_all(&flight).unwrap();
        let mut answer = [0; 4];
        plain.read_exact(&mut answer).unwrap();
        assert_eq!(&answer, b"234 ");
        while answer[0] != b'\n' {
            plain.read_exact(&mut answer[..1]).unwrap();
        }
        let mut stream = StreamOwned::new(connection, plain);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).unwrap();
        }
        self.reader = BufReader::new(Wire::Secure(Box::new(stream)));
    }

    /// Connects to the port for implicit TLS.
    pub fn implicit(server: &Server) -> Self {
        let stream = connect(server.port_of("ftps"));
        let mut client = Self {
            reader: BufReader::new(Wire::Plain(stream)),
            tls: None,
            protected: true,
            host: Ipv4Addr::LOCALHOST.into(),
        };
        client.start_tls(server);
        assert_eq!(client.reply().0, 220);
        client
    }

    /// Replaces the keys of the control connection, see [`Wire::update_keys`].
    pub fn update_keys(&mut self) {
        self.reader.get_mut().update_keys();
    }

    /// Sends bytes on the control connection.
    pub fn send(&mut self, bytes: &[u8]) {
        // The server may have closed the connection. The test then checks its last reply.
        let _ = self.reader.get_mut().write_all(bytes);
        let _ = self.reader.get_mut().flush();
    }

    /// Reads the next reply with all its lines. Returns code 0 if the connection is closed.
    pub fn reply(&mut self) -> (u16, String) {
        let mut text = String::new();
        loop {
            let mut line = String::new();
            let read = self.reader.read_line(&mut line);
            assert!(
                !read.as_ref().is_err_and(is_timeout),
                "the server neither replies nor closes: {text}"
            );
            if read.unwrap_or(0) == 0 {
                return (0, text);
            }
            text += &line;
            if line.len() > 3
                && line.as_bytes()[3] == b' '
                && line.as_bytes()[..3].iter().all(u8::is_ascii_digit)
            {
                return (line[..3].parse().unwrap(), text);
            }
        }
    }

    /// Sends a command and returns the reply.
    pub fn ask(&mut self, line: &str) -> (u16, String) {
        self.send(format!("{line}\r\n").as_bytes());
        self.reply()
    }

    /// Sends a command and asserts the code of the reply.
    #[track_caller]
    pub fn expect(&mut self, line: &str, code: u16) -> String {
        let (got, text) = self.ask(line);
        assert_eq!(got, code, "{line}: {text}");
        text
    }

    /// Reads the next reply and asserts its code.
    #[track_caller]
    pub fn expect_reply(&mut self, code: u16) -> String {
        let (got, text) = self.reply();
        assert_eq!(got, code, "{text}");
        text
    }

    /// Sends `EPSV` and returns the port for the data connection.
    pub fn passive_port(&mut self) -> u16 {
        let text = self.expect("EPSV", 229);
        let (_, port) = text.split_once("|||").unwrap();
        port.split('|').next().unwrap().parse().unwrap()
    }

    /// Opens a passive data connection, still without TLS.
    pub fn passive(&mut self) -> TcpStream {
        let port = self.passive_port();
        with_timeouts(TcpStream::connect((self.host, port)).unwrap())
    }

    /// Sends `EPRT` and returns the listener for the data connection.
    pub fn active(&mut self) -> TcpListener {
        let listener = TcpListener::bind((self.host, 0)).unwrap();
        let port = listener.local_addr().unwrap().port();
        let family = if self.host.is_ipv4() { 1 } else { 2 };
        self.expect(&format!("EPRT |{family}|{}|{port}|", self.host), 200);
        listener
    }

    /// Starts TLS on a data connection if it is enabled.
    pub fn wire(&self, stream: TcpStream) -> Wire {
        match &self.tls {
            Some(config) if self.protected => secure(stream, config),
            _ => Wire::Plain(stream),
        }
    }

    /// Starts a transfer and returns its data connection.
    #[track_caller]
    pub fn begin(&mut self, line: &str) -> Wire {
        let stream = self.passive();
        self.expect(line, 150);
        self.wire(stream)
    }

    /// Uploads bytes with a command such as `STOR name`.
    #[track_caller]
    pub fn upload(&mut self, line: &str, bytes: &[u8]) {
        let mut data = self.begin(line);
        data.write_all(bytes).unwrap();
        data.end();
        drop(data);
        self.expect_reply(226);
    }

    /// Returns the data that a command such as `RETR name` sends.
    #[track_caller]
    pub fn download(&mut self, line: &str) -> Vec<u8> {
        let mut data = self.begin(line);
        let mut bytes = Vec::new();
        data.read_to_end(&mut bytes).unwrap();
        self.expect_reply(226);
        bytes
    }

    /// Returns the lines that a command such as `LIST` sends.
    #[track_caller]
    pub fn listing(&mut self, line: &str) -> Vec<String> {
        let text = String::from_utf8(self.download(line)).unwrap();
        assert!(text.is_empty() || text.ends_with("\r\n"));
        text.split_terminator("\r\n").map(str::to_owned).collect()
    }

    /// Returns true if the server has closed the connection.
    pub fn is_closed(&mut self) -> bool {
        crate::connection::is_at_end(&mut self.reader)
    }
}

/// Performs the TLS handshake of a client.
pub fn secure(stream: TcpStream, config: &Arc<ClientConfig>) -> Wire {
    let name = "localhost".try_into().unwrap();
    let connection = ClientConnection::new(Arc::clone(config), name).unwrap();
    let mut stream = StreamOwned::new(connection, stream);
    // Complete the handshake here, so that an error fails at this point of the test.
    while stream.conn.is_handshaking() {
        stream.conn.complete_io(&mut stream.sock).unwrap();
    }
    Wire::Secure(Box::new(stream))
}
