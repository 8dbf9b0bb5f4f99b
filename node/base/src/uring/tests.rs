use std::cell::{Cell, RefCell};
use std::future::ready;
use std::io::{Read, Write};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, select};

use super::runtime::run_on;
use super::*;

fn loopback() -> std::net::SocketAddr {
    ([127, 0, 0, 1], 0).into()
}

/// Returns the drivers that this kernel allows.
fn drivers() -> Vec<Driver> {
    match driver() {
        Driver::IoUring => vec![Driver::IoUring, Driver::Epoll],
        Driver::Epoll => vec![Driver::Epoll],
    }
}

/// Without io_uring, the other tests check only epoll.
#[test]
#[ignore = "needs io_uring"]
fn io_uring_is_used_where_the_kernel_allows_it() {
    assert_eq!(driver(), Driver::IoUring);
}

fn on_each_driver<F: Future<Output = ()>>(test: impl Fn() -> F) {
    for driver in drivers() {
        run_on(driver, None, &test).unwrap();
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

/// Connects a client with blocking calls to a socket of the runtime.
async fn connected() -> (std::net::TcpStream, Socket) {
    let listener = Listener::bind(loopback()).unwrap();
    let client = std::net::TcpStream::connect(listener.local()).unwrap();
    (client, accept(&listener).await)
}

/// Returns true if a future is still pending after the runtime has looked for events several times.
async fn stays_pending(wait: impl Future) -> bool {
    let turns = async {
        for _ in 0..100 {
            yield_now().await;
        }
    };
    matches!(select(pin!(wait), pin!(turns)).await, Either::Right(_))
}

fn open_new(path: &std::path::Path) -> File {
    let mut options = std::fs::File::options();
    let file = options.read(true).write(true).create_new(true).open(path);
    File::from_std(file.unwrap()).unwrap()
}

fn buffer(bytes: &[u8]) -> AlignedBuf {
    let mut buf = AlignedBuf::with_capacity(bytes.len());
    buf.append(bytes);
    buf
}

#[test]
fn a_yielding_task_starves_neither_tasks_nor_timers() {
    on_each_driver(|| async {
        let stop = Rc::new(Cell::new(false));
        let seen = stop.clone();
        spawn(async move {
            while !seen.get() {
                yield_now().await;
            }
        });
        sleep(Duration::from_millis(5)).await;
        let (sender, receiver) = oneshot::channel();
        spawn(async move { sender.send(()).unwrap() });
        receiver.await.unwrap();
        stop.set(true);
    });
}

#[test]
fn ready_tasks_run_before_a_task_that_yields() {
    on_each_driver(|| async {
        let ran = Rc::new(Cell::new(0));
        for _ in 0..1000 {
            let ran = Rc::clone(&ran);
            spawn(async move { ran.set(ran.get() + 1) });
        }
        yield_now().await;
        assert_eq!(ran.get(), 1000);
    });
}

#[test]
fn a_thread_wakes_a_waiting_runtime() {
    on_each_driver(|| async {
        let (sender, receiver) = oneshot::channel();
        let (waits, waiting) = std::sync::mpsc::channel();
        let thread = std::thread::spawn(move || {
            waiting.recv().unwrap();
            sender.send(7).unwrap();
        });
        spawn(async move { waits.send(()).unwrap() });
        assert_eq!(receiver.await, Ok(7));
        thread.join().unwrap();
    });
}

#[test]
fn a_dropped_wait_for_a_connection_leaks_no_descriptor() {
    on_each_driver(|| async {
        let listener = Listener::bind(loopback()).unwrap();
        for _ in 0..32 {
            let turn = pin!(sleep(Duration::from_millis(1)));
            select(pin!(listener.readable()), turn).await;
        }
        let mut client = std::net::TcpStream::connect(listener.local()).unwrap();
        drop(accept(&listener).await);
        // A pending accept would keep the connection open.
        sleep(Duration::from_millis(5)).await;
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        assert!(listener.try_accept().unwrap().is_none());
    });
}

#[test]
fn a_socket_is_readable_only_while_it_has_data() {
    on_each_driver(|| async {
        let (mut client, socket) = connected().await;
        for _ in 0..3 {
            assert!(stays_pending(socket.readable()).await);
            client.write_all(b"ab").unwrap();
            socket.readable().await.unwrap();
            assert_eq!(socket.try_recv(&mut [0]).unwrap(), Some(1));
            // The rest causes no further event of epoll.
            socket.readable().await.unwrap();
            assert_eq!(socket.try_recv(&mut [0; 8]).unwrap(), Some(1));
        }
        drop(client);
        socket.readable().await.unwrap();
        assert_eq!(socket.try_recv(&mut [0]).unwrap(), Some(0));
    });
}

#[test]
fn readers_wait_for_the_low_water_mark() {
    on_each_driver(|| async {
        let (mut client, socket) = connected().await;
        socket.set_low_water(4);
        client.write_all(b"abc").unwrap();
        assert!(stays_pending(socket.readable()).await);
        client.write_all(b"d").unwrap();
        socket.readable().await.unwrap();
        socket.set_low_water(8);
        assert!(stays_pending(socket.readable()).await);
        socket.set_low_water(1);
        socket.readable().await.unwrap();
    });
}

/// Sends until the peer has to read, and returns the number of bytes.
async fn fill(socket: &Socket) -> usize {
    let mut sent = 0;
    // The kernel moves bytes to the peer for a while after the first refusal.
    loop {
        let bytes = socket.try_send(&[0; 1 << 16], false).unwrap();
        sent += bytes.unwrap_or(0);
        if bytes.is_none() && stays_pending(socket.writable()).await {
            return sent;
        }
    }
}

#[test]
fn a_half_closed_socket_is_writable_only_while_it_has_room() {
    on_each_driver(|| async {
        for is_closed_by_peer in [true, false] {
            let (mut client, socket) = connected().await;
            let mut sent = fill(&socket).await;
            match is_closed_by_peer {
                true => client.shutdown(std::net::Shutdown::Write).unwrap(),
                false => socket.shutdown(std::net::Shutdown::Read),
            }
            socket.readable().await.unwrap();
            while !stays_pending(socket.writable()).await {
                let bytes = socket.try_send(&[0; 1 << 16], false).unwrap();
                sent += bytes.expect("the writer was woken although the socket is full");
            }
            let reader = std::thread::spawn(move || {
                client.read_exact(&mut vec![0; sent]).unwrap();
                client
            });
            socket.writable().await.unwrap();
            drop(reader.join().unwrap());
        }
    });
}

#[test]
fn a_full_socket_is_writable_again_after_the_peer_has_read() {
    on_each_driver(|| async {
        let (mut client, socket) = connected().await;
        let sent = fill(&socket).await;
        let reader = std::thread::spawn(move || {
            client.read_exact(&mut vec![0; sent]).unwrap();
            client
        });
        socket.writable().await.unwrap();
        assert!(socket.try_send(b"more", false).unwrap().is_some());
        drop(reader.join().unwrap());
    });
}

#[test]
#[ignore = "slow"]
fn a_peer_that_is_gone_differs_from_one_that_does_not_read() {
    let test = async || {
        let silence = Duration::from_secs(1);
        let ((_paused, waiting), (gone, lost)) = (connected().await, connected().await);
        fill(&waiting).await;
        sockopt::drop_packets(std::os::fd::AsFd::as_fd(&gone));
        lost.send_all(b"anybody there?").await.unwrap();
        let mut has_noticed = false;
        for round in 0..300 {
            assert!(!waiting.has_lost_peer(silence));
            has_noticed |= lost.has_lost_peer(silence);
            if has_noticed && round >= 40 {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
        panic!("the loss was not noticed");
    };
    run(None, test).unwrap();
}

#[test]
fn an_address_is_taken_once_and_shared_from_then_on() {
    on_each_driver(|| async {
        let (address, held) = listen_first(loopback()).unwrap();
        let taken = |address| listen_first(address).unwrap_err().kind();
        assert_eq!(taken(address), std::io::ErrorKind::AddrInUse);
        let first = Listener::of(held).unwrap();
        let second = Listener::of(listen_beside(address).unwrap()).unwrap();
        assert_eq!(taken(address), std::io::ErrorKind::AddrInUse);
        // The wildcard address includes it.
        let everywhere = ([0, 0, 0, 0], address.port()).into();
        assert_eq!(taken(everywhere), std::io::ErrorKind::AddrInUse);
        // The side that closes first keeps the address in TIME_WAIT.
        let mut client = std::net::TcpStream::connect(address).unwrap();
        let socket = loop {
            let waiting = [&first, &second].map(|listener| listener.try_accept().unwrap());
            if let Some(socket) = waiting.into_iter().flatten().next() {
                break socket;
            }
            yield_now().await;
        };
        drop((socket, first, second));
        // The ring closes them asynchronously.
        sleep(Duration::from_millis(5)).await;
        assert_eq!(client.read(&mut [0]).unwrap(), 0);
        drop(client);
        listen_first(address).unwrap();
    });
}

#[test]
fn of_several_at_once_one_at_most_gets_an_address() {
    for _ in 0..50 {
        let free = std::net::TcpListener::bind(loopback()).unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let start = std::sync::Barrier::new(4);
        let got = std::thread::scope(|scope| {
            let take = || {
                start.wait();
                listen_first(address)
            };
            let threads = [(); 4].map(|()| scope.spawn(take));
            // Successful reservations are held until the last thread has tried.
            let got = threads.map(|thread| thread.join().unwrap().ok());
            got.iter().flatten().count()
        });
        assert!(got <= 1, "{got} threads reserved {address}");
    }
}

#[test]
fn data_goes_both_ways_and_survives_a_change_of_thread() {
    for driver in drivers() {
        let ((fd, peer), mut client) = run_on(driver, None, || async {
            let (mut client, socket) = connected().await;
            client.write_all(b"ping").unwrap();
            let mut buf = [0; 16];
            assert_eq!(socket.recv(&mut buf).await.unwrap(), 4);
            socket.send_all(b"pong").await.unwrap();
            let peer = socket.peer();
            ((socket.into_fd().unwrap(), peer), client)
        })
        .unwrap();
        std::thread::spawn(move || {
            run_on(driver, None, || async {
                Socket::from_fd(fd, peer).unwrap().send_all(b"!").await
            })
            .unwrap()
        })
        .join()
        .unwrap()
        .unwrap();
        let mut all = String::new();
        client.read_to_string(&mut all).unwrap();
        assert_eq!(all, "pong!");
    }
}

#[test]
fn a_file_is_written_read_found_in_the_cache_and_removed() {
    on_each_driver(|| async {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = open_new(&path);
        let (written, mut buf) = file.write_at(buffer(&[7; 8192]), 0).await;
        assert_eq!(written.unwrap(), 8192);
        file.sync_data().await.unwrap();
        file.sync_all().await.unwrap();
        buf.full_mut().fill(0);
        let (read, buf) = file.read_at(buf, 4096).await;
        assert_eq!(read.unwrap(), 4096);
        assert!(buf.iter().take(4096).all(|&b| b == 7));
        assert!(is_cached(std::os::fd::AsFd::as_fd(&file), 0, 8192));
        unlink(path.clone()).await.unwrap();
        assert!(!path.exists());
    });
}

#[test]
fn a_file_operation_that_nobody_waits_for_does_no_harm() {
    on_each_driver(|| async {
        let dir = tempfile::tempdir().unwrap();
        let file = open_new(&dir.path().join("f"));
        for at in 0..100 {
            // Polls the write once, and drops it.
            select(pin!(file.write_at(buffer(&[1; 4096]), at * 8192)), ready(())).await;
            let (written, buf) = file.write_at(buffer(&[2; 4096]), at * 8192 + 4096).await;
            assert_eq!(written.unwrap(), 4096);
            let (read, buf) = file.read_at(buf, at * 8192 + 4096).await;
            assert_eq!(read.unwrap(), 4096);
            assert!(buf.iter().all(|&b| b == 2));
        }
    });
}

#[test]
fn descriptors_may_outlive_their_runtime() {
    thread_local!(static KEPT: RefCell<Vec<(Listener, File)>> = RefCell::default());
    for driver in drivers() {
        let thread = std::thread::spawn(move || {
            let dir = tempfile::tempdir().unwrap();
            let open = |name| {
                let listener = Listener::bind(loopback()).unwrap();
                let client = std::net::TcpStream::connect(listener.local()).unwrap();
                (client, (listener, open_new(&dir.path().join(name))))
            };
            let ((mut client, dropped), (other, kept)) =
                run_on(driver, None, || async { (open("a"), open("b")) }).unwrap();
            drop(dropped);
            // The kernel resets connections that nobody has accepted.
            client.read(&mut [0]).unwrap_err();
            // The end of the thread drops them.
            KEPT.with_borrow_mut(|all| all.push(kept));
            other
        });
        thread.join().unwrap().read(&mut [0]).unwrap_err();
    }
}

#[test]
fn the_end_of_the_runtime_on_epoll_drops_all_tasks() {
    let held = Rc::new(());
    let task = Rc::clone(&held);
    run_on(Driver::Epoll, None, || async move {
        let (_client, socket) = connected().await;
        spawn(async move {
            socket.readable().await.unwrap();
            drop(task);
        });
        yield_now().await;
    })
    .unwrap();
    assert_eq!(Rc::strong_count(&held), 1);
}
