//! Tests of the memory use of connections and transfers.
//!
//! Free pages that were used before can hide an increase. Therefore these servers return free memory at once,
//! and the cost of an idle connection is measured as the difference between two numbers of connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use filegrid_harness::{Server, poll, random_bytes};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Returns the anonymous memory of the server in KiB.
pub(crate) fn memory_kib(server: &Server) -> u64 {
    field(server, "smaps_rollup", "Anonymous:")
}

fn field(server: &Server, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/{file}", server.pid())).unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

/// Starts a server without transparent huge pages, which would count 2 MiB from their first byte.
fn measured_server() -> Server {
    let server = Server::start_by(&[], |program| {
        program.env("MIMALLOC_ALLOW_THP", "0");
    });
    server.put("/warm", b"1");
    server
}

fn connect(server: &Server, first: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", server.port)).unwrap();
    stream.write_all(first).unwrap();
    stream
}

/// Waits until the server's memory has not fallen for a second. Returns the minimum in KiB.
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn settled_kib(server: &Server) -> u64 {
    let (mut least, mut looks) = (u64::MAX, 0);
    while looks < 4 {
        std::thread::sleep(Duration::from_millis(250));
        let now = memory_kib(server);
        looks = if now < least { 0 } else { looks + 1 };
        least = least.min(now);
    }
    least
}

/// Opens connections that are idle after a response.
fn idle(server: &Server, count: usize) -> Vec<TcpStream> {
    let request = b"GET /nope HTTP/1.1\r\nHost: a\r\n\r\n";
    let mut open: Vec<_> = (0..count).map(|_| connect(server, request)).collect();
    for stream in &mut open {
        let mut reply = [0; 1024];
        let read = stream.read(&mut reply).unwrap();
        assert!(reply[..read].starts_with(b"HTTP/1.1 404"));
    }
    open
}

#[test]
fn an_idle_connection_costs_less_than_32_kib() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            ..limit
        },
    )
    .unwrap();
    let server = Server::start_with(&[("connections_per_address_max", "4000")]);
    let first = idle(&server, 1000);
    let before = settled_kib(&server);
    let second = idle(&server, 2000);
    let each = settled_kib(&server).saturating_sub(before) as f64 / second.len() as f64;
    println!("memory per idle connection: {each:.1} KiB");
    // The limit is 32 KiB, but a connection that keeps its buffer of 16 KiB must fail the test.
    assert!(each < 20.0, "{each} KiB");
    assert!(each > 0.5, "implausible measurement: {each} KiB");
    drop((first, second));
}

/// Waits until the server has read all that its clients have sent.
fn wait_until_read(server: &Server) {
    let port = format!(":{:04X}", server.port);
    poll(|| {
        let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
        sockets.lines().skip(1).all(|line| {
            let fields: Vec<_> = line.split_whitespace().collect();
            // The local address, and the bytes in the send and receive queues.
            !fields[1].ends_with(&port) || fields[4].ends_with(":00000000")
        })
    });
}

/// Returns the head of an upload of 1 GiB, with the first bytes of its file.
fn begun_upload(server: &Server, bytes: usize) -> Vec<u8> {
    let mut head = format!(
        "POST /api/upload HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\nContent-Type: multipart/form-data; \
         boundary=b0\r\nContent-Length: 1073741824\r\n\r\n--b0\r\nContent-Disposition: form-data; name=\"f\"; \
         filename=\"slow\"\r\n\r\n",
        server.token
    )
    .into_bytes();
    head.resize(head.len() + bytes, b'x');
    head
}

#[test]
fn sixty_four_slow_uploads_of_a_gib_cost_less_than_16_mib() {
    let server = measured_server();
    let before = settled_kib(&server);
    let slow = |sent| {
        let head = begun_upload(&server, sent);
        let open: Vec<_> = (0..64).map(|_| connect(&server, &head)).collect();
        wait_until_read(&server);
        open
    };
    // Below and above the size from which the upload is in a blob file.
    for sent in [100_000, 400_000] {
        let open = slow(sent);
        let all = settled_kib(&server).saturating_sub(before);
        println!("memory of 64 slow uploads after {sent} bytes: {all} KiB");
        assert!(all < 16 << 10, "{all} KiB");
        assert!(all > 512, "implausible measurement: {all} KiB");
        drop(open);
    }
    // Uploads that were fast at first. The allocator keeps their memory, so only a second group is measured.
    let first = slow(3_000_000);
    let before = settled_kib(&server);
    let second = slow(3_000_000);
    let all = settled_kib(&server).saturating_sub(before);
    println!("memory of 64 uploads that are slow after 3 MB: {all} KiB");
    assert!(all < 16 << 10, "{all} KiB");
    drop((first, second));
    assert_eq!(server.tree(), ["/", "/warm"]);
}

#[test]
#[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
fn a_fast_upload_costs_less_than_4_mib() {
    let server = measured_server();
    let before = settled_kib(&server);
    let most = std::thread::scope(|scope| {
        let upload = scope.spawn(|| server.put("/fast", &random_bytes(256 << 20, 2)));
        let mut most = 0;
        while !upload.is_finished() {
            most = most.max(memory_kib(&server));
            std::thread::sleep(Duration::from_millis(5));
        }
        most.saturating_sub(before)
    });
    println!("memory of a fast upload: {most} KiB");
    assert!(most < 4 << 10, "{most} KiB");
    assert!(most > 512, "implausible measurement: {most} KiB");
}
