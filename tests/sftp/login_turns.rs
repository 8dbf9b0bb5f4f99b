//! Tests of many connections before login.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use filegrid_harness::Server;
use filegrid_harness::sftp::{NAME, PASSWORD, Trusting, login, runtime, server, server_with};
use russh::client;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(120);

/// Opens silent connections from an address of this machine.
async fn connect_from(server: &Server, host: [u8; 4], count: usize) -> Vec<TcpStream> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, server.port_of("sftp")));
    let mut streams = Vec::new();
    for _ in 0..count {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::from((host, 0))).unwrap();
        streams.push(socket.connect(address).await.unwrap());
    }
    streams
}

/// Logs in on all connections at once, and returns for each if it succeeded.
async fn log_in_together(streams: Vec<TcpStream>) -> Vec<bool> {
    let mut workers = JoinSet::new();
    for stream in streams {
        workers.spawn(async move {
            let mut session = client::connect_stream(Arc::default(), stream, Trusting)
                .await
                .unwrap();
            session
                .authenticate_password(NAME, PASSWORD)
                .await
                .unwrap()
                .success()
        });
    }
    timeout(DEADLINE, workers.join_all()).await.unwrap()
}

#[test]
#[ignore = "slow"]
fn fifty_workers_log_in_together() {
    let server = server();
    runtime().block_on(async {
        let streams = connect_from(&server, [127, 0, 0, 1], 50).await;
        assert_eq!(log_in_together(streams).await, [true; 50]);
    });
}

#[test]
#[ignore = "slow"]
fn devices_of_many_networks_wait_for_their_turn() {
    let server = server_with(&[("login_threads", "1"), ("logins_waiting_max", "1")]);
    runtime().block_on(async {
        let mut streams = Vec::new();
        for network in 0..10 {
            streams.extend(connect_from(&server, [127, 0, network, 2], 30).await);
        }
        assert_eq!(log_in_together(streams).await, [true; 300]);
    });
}

#[test]
#[ignore = "slow"]
fn the_connections_of_one_address_have_a_limit_and_do_not_block_its_neighbour() {
    let server = server();
    runtime().block_on(async {
        let mut silent = connect_from(&server, [127, 0, 0, 2], 257).await;
        let (mut last, mut received) = (silent.pop().unwrap(), Vec::new());
        timeout(DEADLINE, last.read_to_end(&mut received))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(received, b"", "the connection beyond the limit must get no turn");
        timeout(DEADLINE, login(&server, NAME, PASSWORD))
            .await
            .unwrap()
            .unwrap();
    });
}
