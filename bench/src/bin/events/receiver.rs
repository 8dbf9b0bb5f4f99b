//! Receiver of webhooks, which notes the arrival of each event.

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use filegrid_common::threads;
use loadtest::clock;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Connections that wait to be accepted: a node opens up to a thousand at a time.
const BACKLOG: u32 = 4096;
/// Interval at which [`Receiver::take`] counts the events.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Event that has arrived.
pub(crate) struct Arrival {
    /// Path of the file.
    pub(crate) path: String,
    /// Time at which the request was complete.
    pub(crate) at: Instant,
}

/// Relevant fields of an event.
#[derive(Deserialize)]
struct Event {
    subject: String,
}

type Arrivals = Arc<Mutex<Vec<Arrival>>>;

/// HTTP server that accepts every event. Its thread ends with the program.
pub(crate) struct Receiver {
    port: u16,
    arrivals: Arrivals,
}

impl Receiver {
    /// Starts the server.
    pub(crate) fn start() -> Result<Self, String> {
        let arrivals = Arrivals::default();
        let port =
            serve(Arc::clone(&arrivals)).map_err(|error| format!("cannot start a receiver: {error}"))?;
        Ok(Self { port, arrivals })
    }

    /// Returns a URL of the server. Each number below 65,536 has an address of its own.
    pub(crate) fn url(&self, number: usize) -> String {
        let [.., third, fourth] = number.to_be_bytes();
        format!("http://127.1.{third}.{fourth}:{}/", self.port)
    }

    /// Waits until so many events have arrived or the time is over, and takes all of them in their order.
    #[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
    pub(crate) fn take(&self, count: usize, timeout: Duration) -> Vec<Arrival> {
        let begun = clock::now();
        loop {
            let mut arrivals = self.arrivals.lock().unwrap_or_else(PoisonError::into_inner);
            if arrivals.len() >= count || begun.elapsed() >= timeout {
                return std::mem::take(&mut *arrivals);
            }
            drop(arrivals);
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Starts the thread of the server and returns the port.
fn serve(arrivals: Arrivals) -> io::Result<u16> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let listener = runtime.block_on(async {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::UNSPECIFIED, 0).into())?;
        socket.listen(BACKLOG)
    })?;
    let port = listener.local_addr()?.port();
    threads::spawn("receiver", move || runtime.block_on(accept(listener, arrivals)))?;
    Ok(port)
}

/// Accepts connections until that fails, which shows as missing events.
async fn accept(listener: TcpListener, arrivals: Arrivals) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(receive(stream, Arc::clone(&arrivals)));
    }
}

/// Receives events until the node closes the connection.
async fn receive(stream: TcpStream, arrivals: Arrivals) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    let (mut line, mut body) = (String::new(), Vec::new());
    loop {
        let mut length = 0_usize;
        loop {
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            let field = line.trim_end();
            if field.is_empty() {
                break;
            }
            if let Some((name, value)) = field.split_once(':')
                && name.eq_ignore_ascii_case("content-length")
            {
                length = value.trim().parse().map_err(io::Error::other)?;
            }
        }
        body.resize(length, 0);
        stream.read_exact(&mut body).await?;
        let at = clock::now();
        let event: Event = serde_json::from_slice(&body)?;
        let arrival = Arrival {
            path: event.subject,
            at,
        };
        arrivals
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(arrival);
        stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    }
}
