//! Reverse proxy whose treatment of each request a test decides.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, mpsc};

use crate::cluster::operator::PATIENCE;

/// Complete request that the proxy has received.
pub(super) struct Request {
    /// Head in lower case.
    pub(super) head: String,
    pub(super) bytes: Vec<u8>,
    server_port: u16,
}

impl Request {
    fn read(mut client: &TcpStream, server_port: u16) -> io::Result<Self> {
        let (mut reader, mut head, mut length) = (BufReader::new(client), String::new(), 0);
        for line in reader.by_ref().lines() {
            let line = line?;
            match line.to_lowercase().split_once(": ") {
                _ if line.is_empty() => break,
                Some(("expect", _)) => {
                    client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
                    continue;
                }
                Some(("content-length", value)) => length = value.parse().unwrap(),
                _ => {}
            }
            head += &format!("{line}\r\n");
        }
        let mut body = vec![0; length];
        reader.read_exact(&mut body)?;
        let bytes = [head.as_bytes(), b"Connection: close\r\n\r\n", &body].concat();
        Ok(Self {
            head: head.to_lowercase(),
            bytes,
            server_port,
        })
    }

    /// Returns true if the request makes files appear.
    pub(super) fn publishes(&self) -> bool {
        self.head.starts_with("post /api/upload ") || self.head.contains("upload-concat: final")
    }

    /// Sends the request to the server, and returns the reply; nothing if the server has stopped.
    pub(super) fn forward(&self) -> Vec<u8> {
        let mut reply = Vec::new();
        if let Ok(mut server) = TcpStream::connect(("127.0.0.1", self.server_port)) {
            let _ = server.write_all(&self.bytes);
            let _ = server.read_to_end(&mut reply);
        }
        reply
    }
}

/// Returns a reply of the proxy itself, with the headers of a static page.
pub(super) fn page(status: u16) -> Vec<u8> {
    let fields = "ETag: \"1\"\r\nLast-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\nConnection: close";
    format!("HTTP/1.1 {status} X\r\n{fields}\r\nContent-Length: 18\r\n\r\n<h1>Back soon</h1>").into_bytes()
}

pub(super) struct Proxy {
    pub(super) port: u16,
    running: Option<Arc<()>>,
}

impl Proxy {
    /// Starts a proxy that sends what `answer` returns, and then closes the connection.
    pub(super) fn start(
        server_port: u16,
        answer: impl Fn(Request) -> Vec<u8> + Send + Sync + 'static,
    ) -> Self {
        let (listener, running) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(()));
        let (port, answer, alive) = (
            listener.local_addr().unwrap().port(),
            Arc::new(answer),
            Arc::downgrade(&running),
        );
        std::thread::spawn(move || {
            for mut client in listener
                .incoming()
                .flatten()
                .take_while(|_| alive.strong_count() > 0)
            {
                let answer = Arc::clone(&answer);
                std::thread::spawn(move || match Request::read(&client, server_port)? {
                    request if request.head.is_empty() => Ok(()),
                    request => client.write_all(&answer(request)),
                });
            }
        });
        Self {
            port,
            running: Some(running),
        }
    }

    /// Starts a proxy that holds the selected requests.
    ///
    /// The function waits for one, and returns it with its reply.
    pub(super) fn holding(
        server_port: u16,
        is_held: fn(&Request) -> bool,
    ) -> (Self, impl Fn() -> (Request, mpsc::Sender<Vec<u8>>)) {
        let (arrivals, arrived) = mpsc::channel();
        let proxy = Self::start(server_port, move |request| {
            if !is_held(&request) {
                return request.forward();
            }
            let (reply, replied) = mpsc::channel();
            drop(arrivals.send((request, reply)));
            replied.recv().unwrap_or_default()
        });
        (proxy, move || arrived.recv_timeout(PATIENCE).unwrap())
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.running.take();
        // Ends the thread that accepts.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}
