//! Tests of connections while their shard stops. One thread runs both ends, which fixes the order.

use std::cell::Cell;

use filegrid_base::mailbox::mailbox;
use futures::FutureExt as _;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

/// Service whose requests wait until the test lets them continue.
#[derive(Default)]
struct Waiting {
    calls: Cell<usize>,
    may_continue: Cell<bool>,
}

impl Service for Waiting {
    async fn call(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let path = exchange.head().path().to_owned();
        exchange.note_committer(1);
        if matches!(path.as_str(), "/held" | "/begun") {
            exchange
                .start(ResponseHead::new(200), BodyLength::Exact(4))
                .await?;
        }
        if path == "/begun" {
            exchange.write(b"ab").await?;
        }
        self.calls.set(self.calls.get() + 1);
        until(|| self.may_continue.get()).await;
        match path.as_str() {
            "/fenced" => return crate::problem::send_error(exchange, Error::Fenced).await,
            "/begun" => exchange.write(b"cd").await?,
            _ => {
                exchange
                    .start(ResponseHead::new(200), BodyLength::Exact(0))
                    .await?
            }
        }
        exchange.finish().await
    }
}

async fn until(mut is_so: impl FnMut() -> bool) {
    for _ in 0..10_000 {
        if is_so() {
            return;
        }
        uring::sleep(Duration::from_millis(1)).await;
    }
    panic!("the condition did not become true in time");
}

/// Shard 0 of two, of which the other one has stopped.
struct Server {
    shard: Rc<Shard>,
    service: Rc<Waiting>,
    address: std::net::SocketAddr,
}

impl Server {
    fn start() -> Self {
        let sweeper = TimeoutSweeper::new(Timeouts {
            idle: MINUTE,
            handshake: MINUTE,
            head: MINUTE,
            stall: MINUTE,
            stall_min_bytes: 1,
        });
        uring::spawn(TimeoutSweeper::run(Rc::downgrade(&sweeper)));
        let shard = Rc::new(Shard {
            number: 0,
            sweeper,
            drain: Drain::new(),
            peers: Rc::new(vec![mailbox().0, mailbox().0]),
            passage: Rc::default(),
            handshakes: HandshakeLimiter::new(1),
            proxies: Arc::default(),
        });
        let acceptor = Acceptor {
            admission: ConnectionLimiter::new(9, 9),
            hold: filegrid_base::local_groups::Hold::default(),
            drain: Rc::clone(&shard.drain),
            proxies: Arc::default(),
        };
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let server = Self {
            shard: Rc::clone(&shard),
            service: Rc::default(),
            address: listener.local(),
        };
        let service = Rc::clone(&server.service);
        let serve = move |socket, permit| serve_plain(shard.clone(), service.clone(), socket, permit);
        uring::spawn(async move { acceptor.listen(listener, b"", serve).await });
        server
    }

    /// Opens a connection, and sends requests, given by method and path, in one write.
    fn connect(&self, requests: &[&str]) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        send(&mut stream, requests);
        stream
    }

    /// Begins the drain, and returns when it has closed the idle connections.
    async fn stop(&self, deadline: Duration) {
        let shard = Rc::clone(&self.shard);
        let drained = async move {
            shard
                .drain
                .drain(std::slice::from_ref(&shard.sweeper), deadline)
                .await
        };
        uring::spawn(drained.map(drop));
        for _ in 0..10 {
            uring::sleep(Duration::from_millis(1)).await;
        }
    }
}

fn send(stream: &mut TcpStream, requests: &[&str]) {
    let heads = requests
        .iter()
        .map(|line| format!("{line} HTTP/1.1\r\nHost: a\r\n\r\n"));
    stream.write_all(heads.collect::<String>().as_bytes()).unwrap();
}

/// Reads until the server closes the connection.
async fn read_all(mut stream: TcpStream) -> String {
    let mut bytes = Vec::new();
    stream.set_nonblocking(true).unwrap();
    let is_open = |error: std::io::Error| error.kind() == std::io::ErrorKind::WouldBlock;
    until(|| !stream.read_to_end(&mut bytes).is_err_and(is_open)).await;
    String::from_utf8(bytes).unwrap()
}

fn statuses(text: &str) -> Vec<&str> {
    text.split("HTTP/1.1 ").skip(1).map(|rest| &rest[..3]).collect()
}

fn with_server(test: impl AsyncFnOnce(Server)) {
    uring::run(None, || uring::task_scope(async { test(Server::start()).await })).unwrap();
}

#[test]
fn the_deadline_answers_each_request_whose_response_has_not_begun() {
    with_server(async |server| {
        let requests = ["GET /", "GET /held", "HEAD /", "GET /begun"];
        let [waiting, held, head, begun] = requests.map(|request| server.connect(&[request]));
        until(|| server.service.calls.get() == 4).await;
        server.stop(Duration::ZERO).await;
        for stream in [waiting, held] {
            let text = read_all(stream).await;
            assert_eq!(statuses(&text), ["503"]);
            assert!(text.contains("Retry-After: ") && text.ends_with('}'), "{text}");
        }
        let text = read_all(head).await;
        assert!(statuses(&text) == ["503"] && text.ends_with("\r\n\r\n"), "{text}");
        let text = read_all(begun).await;
        assert!(statuses(&text) == ["200"] && text.ends_with("ab"), "{text}");
    });
}

#[test]
fn a_new_connection_has_a_moment_for_its_first_request() {
    for deadline in [MINUTE, Duration::ZERO] {
        with_server(async |server| {
            let (mut late, silent) = (server.connect(&[]), server.connect(&[]));
            server.stop(deadline).await;
            send(&mut late, &["GET /"]);
            assert_eq!(statuses(&read_all(late).await), ["503"]);
            assert_eq!(read_all(silent).await, "");
        });
    }
}

#[test]
fn the_last_response_of_a_connection_is_marked_or_followed_by_a_refusal() {
    with_server(async |server| {
        let (marked, refused) = (
            server.connect(&["GET /"]),
            server.connect(&["GET /begun", "GET /"]),
        );
        until(|| server.service.calls.get() == 2).await;
        server.stop(MINUTE).await;
        server.service.may_continue.set(true);
        let text = read_all(marked).await;
        assert!(
            statuses(&text) == ["200"] && text.contains("Connection: close"),
            "{text}"
        );
        assert_eq!(statuses(&read_all(refused).await), ["200", "503"]);
    });
}

#[test]
fn a_fenced_log_is_reported() {
    with_server(async |server| {
        server.service.may_continue.set(true);
        assert_eq!(
            statuses(&read_all(server.connect(&["GET /fenced"])).await),
            ["503"]
        );
    });
}

#[test]
fn no_connection_moves_to_a_shard_that_has_stopped() {
    with_server(async |server| {
        server.service.may_continue.set(true);
        let stream = server.connect(&["GET /"; 6]);
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        assert_eq!(statuses(&read_all(stream).await), ["200"; 6]);
    });
}
