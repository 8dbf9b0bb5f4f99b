use std::cell::Cell;
use std::future::Future;
use std::io::{IoSlice, Write as _};
use std::net::{Shutdown, TcpStream};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use filegrid_base::error::Error;
use filegrid_base::uring::{self, Listener, Socket};
use futures::future::{Either, select};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::*;
use crate::limits::RUN_MAX_BYTES;
use crate::tls::Tls;

#[test]
fn admission_counts_in_all_and_by_address() {
    let admission = ConnectionLimiter::new(3, 2);
    let (a, b) = ([10, 0, 0, 1].into(), [10, 0, 0, 2].into());
    let first = admission.admit(a);
    let _second = admission.admit(a);
    assert!(first.is_some() && admission.admit(a).is_none());
    let _third = admission.admit(b);
    assert!(admission.admit(b).is_none());
    drop(first);
    assert_eq!(admission.open(), 2);
    assert!(admission.admit(a).is_some());
}

fn timeouts(each: Duration) -> Timeouts {
    Timeouts {
        idle: each,
        handshake: each,
        head: each,
        stall: each,
        stall_min_bytes: 1,
    }
}

async fn accept(listener: &Listener) -> Socket {
    loop {
        if let Some(socket) = listener.try_accept().unwrap() {
            return socket;
        }
        listener.readable().await.unwrap();
    }
}

#[test]
fn a_peer_that_keeps_up_lets_others_have_their_turn_and_a_quiet_one_is_noticed() {
    uring::run(None, || async {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let mut client = TcpStream::connect(listener.local()).unwrap();
        let sweeper = TimeoutSweeper::new(timeouts(Duration::from_secs(60)));
        uring::spawn(TimeoutSweeper::run(Rc::downgrade(&sweeper)));
        let socket = Rc::new(accept(&listener).await);
        let watch = sweeper.watch(Rc::clone(&socket));
        let turns = Rc::new(Cell::new(0));
        let counted = Rc::clone(&turns);
        uring::spawn(async move {
            loop {
                counted.set(counted.get() + 1);
                uring::yield_now().await;
            }
        });
        for _ in 0..9 {
            watch.moved(RUN_MAX_BYTES as usize / 10).await;
        }
        assert_eq!(turns.get(), 0);
        for _ in 0..9 {
            watch.moved(RUN_MAX_BYTES as usize).await;
        }
        assert!(turns.get() >= 8, "{}", turns.get());
        for _ in 0..2 {
            assert!(
                !watch.readable_unless_paused(false).await.unwrap(),
                "the peer has sent nothing"
            );
        }
        client.write_all(b"x").unwrap();
        assert!(watch.readable_unless_paused(false).await.unwrap());
    })
    .unwrap();
}

/// Runs both ends of a TLS connection: `client` in a thread of its own, and `server` in this one.
fn connected<T: Send + 'static, F: Future>(
    client: impl FnOnce(StreamOwned<ClientConnection, TcpStream>) -> T + Send + 'static,
    server: impl FnOnce(Rc<Stream>, Rc<ConnectionTimer>) -> F,
) -> (T, F::Output) {
    let data = tempfile::tempdir().unwrap();
    let tls = Tls::open(&[], data.path()).unwrap();
    let mut roots = RootCertStore::empty();
    let trusted = CertificateDer::from_pem_file(data.path().join("tls/self-made.pem")).unwrap();
    roots.add(trusted).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (address_to, address) = mpsc::channel();
    let client = std::thread::spawn(move || {
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        let mut stream = StreamOwned::new(tls, TcpStream::connect(address.recv().unwrap()).unwrap());
        stream.conn.complete_io(&mut stream.sock).unwrap();
        client(stream)
    });
    let served = uring::run(None, || async move {
        let sweeper = TimeoutSweeper::new(timeouts(Duration::from_secs(1)));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        address_to.send(listener.local()).unwrap();
        let socket = Rc::new(accept(&listener).await);
        let watch = sweeper.watch(Rc::clone(&socket));
        let accepted = accept_tls(&HandshakeLimiter::new(1), tls.http(), &socket, &watch, &[]).await;
        let session = accepted.unwrap_or_else(|error| panic!("{error}")).session;
        server(Stream::new(socket, Some(session)), watch).await
    });
    (client.join().unwrap(), served.unwrap())
}

#[test]
fn close_notify_waits_until_the_peer_reads() {
    let (full_to, full) = mpsc::channel();
    let (got, sent) = connected(
        move |mut stream| {
            full.recv().unwrap();
            // The copy fails without a `close_notify`.
            std::io::copy(&mut stream, &mut std::io::sink()).unwrap()
        },
        |stream, watch| async move {
            let (piece, mut sent) = (vec![7; 200_000], 0);
            while stream.unsent() == 0 {
                sent += stream
                    .try_send(&[IoSlice::new(&piece)], false)
                    .unwrap()
                    .unwrap_or(0);
            }
            let outbound = StreamWriter::new(stream, watch);
            futures::join!(outbound.end(), async { full_to.send(()).unwrap() });
            sent as u64
        },
    );
    assert_eq!(got, sent);
}

#[test]
fn cut_within_a_record_differs_from_missing_close_notify() {
    for (kept, was_cut_off) in [(1022, true), (500, false), (3, false)] {
        let ((), ()) = connected(
            move |mut stream| {
                // A record of 1,000 bytes takes 1,022.
                let mut sealed = Vec::new();
                for _ in 0..2 {
                    stream.conn.writer().write_all(&[7; 1000]).unwrap();
                    stream.conn.write_tls(&mut sealed).unwrap();
                }
                assert_eq!(sealed.len(), 2 * 1022);
                stream.sock.write_all(&sealed[..1022 + kept]).unwrap();
                stream.sock.shutdown(Shutdown::Write).unwrap();
                // Closing before the server's tickets are read would reset the connection.
                std::io::copy(&mut stream.sock, &mut std::io::sink()).unwrap();
            },
            |stream, watch| async move {
                let mut inbound = StreamReader::new(stream, watch, Vec::new());
                let (mut got, mut room) = (0, [0; 4000]);
                let error = loop {
                    match inbound.receive_into(&mut room, u64::MAX).await {
                        Ok(n) => got += n.unwrap_or(0),
                        Err(error) => break error,
                    }
                };
                assert!(matches!(error, Error::Disconnected), "{error}");
                assert_eq!(inbound.was_cut_off(), was_cut_off);
                assert_eq!(got, if was_cut_off { 2000 } else { 1000 });
            },
        );
    }
}

#[test]
fn timeouts_apply_again_after_the_first_one() {
    uring::run(None, || async {
        let sweeper = TimeoutSweeper::new(timeouts(Duration::from_millis(250)));
        uring::spawn(TimeoutSweeper::run(Rc::downgrade(&sweeper)));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let _client = TcpStream::connect(listener.local()).unwrap();
        let socket = Rc::new(accept(&listener).await);
        let watch = sweeper.watch(Rc::clone(&socket));
        watch.enter(Phase::Body);
        watch.readable().await.unwrap();
        assert_eq!(watch.expired(), Some(TimeoutError(Phase::Body)));
        // The request arrived in spite of the timeout, and now the client does not read the response.
        watch.enter(Phase::Reply);
        let cut_off = async {
            while let Ok(sent) = socket.try_send(&[0; 1 << 16], false) {
                if sent.is_none() {
                    watch.writable().await.unwrap();
                }
            }
        };
        let too_long = uring::sleep(Duration::from_secs(60));
        assert!(matches!(
            select(pin!(cut_off), pin!(too_long)).await,
            Either::Left(_)
        ));
    })
    .unwrap();
}

#[test]
fn a_connection_has_no_buffer_while_it_waits_for_a_request() {
    uring::run(None, || async {
        let sweeper = TimeoutSweeper::new(timeouts(Duration::from_secs(60)));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let mut client = TcpStream::connect(listener.local()).unwrap();
        let socket = Rc::new(accept(&listener).await);
        let watch = sweeper.watch(Rc::clone(&socket));
        let mut inbound = StreamReader::new(Stream::new(socket, None), watch, Vec::new());
        client.write_all(b"a").unwrap();
        assert!(inbound.wait_for_request().await.unwrap());
        assert_eq!(inbound.buffer_bytes(), crate::limits::CONNECTION_BUFFER_BYTES);
        inbound.consume(1);
        assert!(futures::FutureExt::now_or_never(inbound.wait_for_request()).is_none());
        assert_eq!(inbound.buffer_bytes(), 0);
    })
    .unwrap();
}

#[test]
fn a_connection_that_is_closed_by_us_has_not_ended() {
    uring::run(None, || async {
        let sweeper = TimeoutSweeper::new(timeouts(Duration::from_secs(1)));
        let listener = Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let _client = TcpStream::connect(listener.local()).unwrap();
        let socket = Rc::new(accept(&listener).await);
        let watch = sweeper.watch(Rc::clone(&socket));
        watch.enter(Phase::Body);
        let mut inbound = StreamReader::new(Stream::new(socket, None), watch, Vec::new());
        sweeper.cut_off();
        inbound.receive_into(&mut [0; 64], u64::MAX).await.unwrap_err();
    })
    .unwrap();
}
