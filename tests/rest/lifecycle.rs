//! Tests of start, its errors, and stop.

#![allow(unsafe_code, reason = "a seccomp filter has no safe wrapper")]

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use filegrid_harness::process::{Running, spawn, wait};
use filegrid_harness::signal::{self, Signal};
use filegrid_harness::{
    Patience, Server, blobs, failed_start, form, node_command_with, poll, ports, random_bytes, request,
};
use serde_json::json;

const MULTIPART: (&str, &str) = ("Content-Type", "multipart/form-data; boundary=b0");

fn program(data: &Path, listen: &str) -> Command {
    node_command_with(data, &[("listen", listen)])
}

/// Starts a node that must fail. Returns its standard output and error.
fn refused(command: &Command) -> (String, String) {
    let output = failed_start(command, "");
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(!errors.contains("panicked"), "{errors}");
    (String::from_utf8(output.stdout).unwrap(), errors)
}

/// Waits until a node is ready, and stops it.
fn starts(mut command: Command, data: &Path) {
    let mut node = Running(spawn(command.stdout(Stdio::null()).stderr(Stdio::null())));
    Patience::PROCESS.poll(|| {
        assert!(node.0.try_wait().unwrap().is_none());
        std::fs::metadata(data.join("ports.json"))
    });
    signal::send(node.0.id(), Signal::TERM);
    assert!(wait(&mut node.0).success());
}

#[test]
#[ignore = "slow"]
#[allow(clippy::disallowed_methods, reason = "the port must stay taken for a while")]
fn a_start_waits_for_a_port_that_is_being_released() {
    let socket = std::net::TcpListener::bind(ports::reserve_address()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(500));
        drop(socket);
    });
    starts(program(&data, &address), &data);
}

#[test]
#[ignore = "slow"]
fn a_port_belongs_to_one_node() {
    let mut server = Server::start_with(&[("listen", &ports::reserve_address().to_string())]);
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    for host in ["127.0.0.1", "0.0.0.0"] {
        let (_, said) = refused(&program(&data, &format!("{host}:{}", server.port)));
        assert!(said.contains("another program does"), "{said}");
        assert!(!data.exists(), "a failed start must not create data");
    }
    // The server closes this connection, which leaves a socket in TIME_WAIT at the port.
    let close = [("Connection", "close")];
    let reply = server.request("", "GET", "/.well-known/jwks.json", &close, b"");
    assert_eq!(reply.status, 200);
    server.terminate();
    assert!(server.wait_for_end().success());
    starts(program(&data, &format!("127.0.0.1:{}", server.port)), &data);
}

#[test]
fn keys_are_shown_even_if_the_start_fails_later() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("tree"), "in the way").unwrap();
    let (shown, said) = refused(&program(&data, "127.0.0.1:0"));
    assert!(said.contains("tree"), "{said}");
    let names: Vec<_> = shown
        .lines()
        .map(|line| line.split(':').next().unwrap())
        .collect();
    assert_eq!(
        names,
        ["AssociationKey", "AccessKey", "SecretKey", "OperatorToken"]
    );
}

#[test]
#[ignore = "slow"]
fn a_start_that_is_not_possible_says_why() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    for data in [file.clone(), file.join("data"), PathBuf::from("/proc/filegrid")] {
        let (_, said) = refused(&program(&data, "127.0.0.1:0"));
        assert!(
            said.contains("cannot use") && said.contains(data.to_str().unwrap()),
            "{said}"
        );
    }
    let (_, said) = refused(&program(&directory.path().join("data"), "127.0.0.2.3:1"));
    assert!(said.contains("listen"), "{said}");
    // Not an address of this machine.
    let (_, said) = refused(&program(&directory.path().join("data"), "192.0.2.1:0"));
    assert!(said.contains("cannot listen on 192.0.2.1:0"), "{said}");
    let server = Server::start();
    for _ in 0..2 {
        let (_, said) = refused(&program(server.data(), "127.0.0.1:0"));
        assert!(said.contains("in use by another filegrid"), "{said}");
        std::fs::remove_file(server.data().join("lock")).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn data_of_a_newer_program_is_left_alone() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    starts(program(&data, "127.0.0.1:0"), &data);
    let state = std::fs::read_to_string(data.join("state")).unwrap();
    let line = state.lines().next().unwrap();
    let (before, after) = line.split_once("\"format\":").unwrap();
    let digits = after.find(|symbol: char| !symbol.is_ascii_digit()).unwrap();
    let newer = format!("{before}\"format\":999{}", &after[digits..]);
    let newer = format!("{newer}\n{:08x}\n", crc32fast::hash(newer.as_bytes()));
    std::fs::write(data.join("state"), &newer).unwrap();
    let (_, said) = refused(&program(&data, "127.0.0.1:0"));
    assert!(said.contains("it has format 999"), "{said}");
    assert_eq!(std::fs::read_to_string(data.join("state")).unwrap(), newer);
}

#[test]
#[ignore = "slow"]
fn a_node_without_io_uring_logs_one_warning_and_keeps_its_files() {
    const WARNING: &str = "cannot use io_uring";
    let run = || {
        deny_io_uring().unwrap();
        let mut server = Server::start();
        server.expect_log(WARNING);
        // The first is stored in the log, the second in a file of its own.
        let files = [
            ("/small", random_bytes(5000, 1)),
            ("/large", random_bytes(3_000_000, 2)),
        ];
        files.iter().for_each(|(path, bytes)| server.put(path, bytes));
        server.kill_and_restart();
        for (path, bytes) in &files {
            assert!(server.get(path).body == *bytes, "{path}");
        }
        let metrics = server.probe("/metrics").text();
        assert!(
            metrics.contains("filegrid_runtime_info{driver=\"epoll\"} 1"),
            "{metrics}"
        );
        let log = server.log();
        assert_eq!(log.matches(WARNING).count(), 2, "one for each start: {log}");
    };
    // The filter applies to this thread and the processes that it starts.
    std::thread::spawn(run).join().unwrap();
}

/// Makes `io_uring_setup` fail with `EPERM`, as container runtimes do.
fn deny_io_uring() -> std::io::Result<()> {
    /// Number of the system call, the same on all architectures.
    const IO_URING_SETUP: u32 = 425;
    let step = |code: u32, jt, jf, k| libc::sock_filter {
        code: u16::try_from(code).unwrap_or_default(),
        jt,
        jf,
        k,
    };
    let mut filter = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 0, 1, IO_URING_SETUP),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ERRNO | 1),
        step(libc::BPF_RET | libc::BPF_K, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog {
        len: 4,
        filter: filter.as_mut_ptr(),
    };
    // SAFETY: the program and its filter outlive the calls.
    let done = unsafe {
        libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) == 0
            && libc::prctl(
                libc::PR_SET_SECCOMP,
                libc::SECCOMP_MODE_FILTER,
                &raw const program,
            ) == 0
    };
    if done {
        Ok(())
    } else {
        Err(std::io::Error::last_os_error())
    }
}

/// Sends part of an upload. Returns the connection and the remaining bytes.
fn half_upload(server: &Server) -> (filegrid_harness::Connection, Vec<u8>) {
    let body = form(&[("f", "half", &random_bytes(900_000, 9))], None);
    let mut bytes = request(&server.token, "POST", "/api/upload", &[MULTIPART], &body);
    let rest = bytes.split_off(700_000);
    let mut connection = server.connect();
    connection.send(&bytes);
    // Wait until the server has created the blob file.
    poll(|| !blobs(server.data()).is_empty());
    (connection, rest)
}

#[test]
#[ignore = "slow"]
fn a_stop_closes_idle_connections_and_lets_transfers_finish() {
    let mut server = Server::start();
    let mut never_used = server.connect();
    let mut used = server.connect();
    used.send(&request("", "GET", "/.well-known/jwks.json", &[], b""));
    assert_eq!(used.reply("GET").status, 200);
    let (mut upload, rest) = half_upload(&server);
    server.terminate();
    assert!(never_used.is_closed() && used.is_closed());
    upload.send(&rest);
    assert_eq!(upload.reply("POST").status, 200);
    assert!(upload.is_closed());
    assert!(server.wait_for_end().success());
}

#[test]
fn a_stop_answers_a_client_that_is_in_its_tls_handshake() {
    let mut server = Server::start_with_tls_client(&[]);
    // The handshake begins with the first request.
    let mut late = server.connect();
    server.terminate();
    filegrid_harness::poll(|| std::net::TcpStream::connect(("127.0.0.1", server.port)).is_err());
    late.send(&request("", "GET", "/.well-known/jwks.json", &[], b""));
    late.reply("GET").is_problem(503);
    drop(late);
    assert!(server.wait_for_end().success());
}

#[test]
#[ignore = "slow"]
fn what_does_not_finish_by_the_deadline_is_cut_off_and_leaves_nothing() {
    let mut server = Server::start_with(&[("drain_s", "1")]);
    server.expect_log("did not finish in time");
    let (mut upload, _) = half_upload(&server);
    server.terminate();
    assert!(server.wait_for_end().success());
    upload.reply("POST").is_problem(503);
    assert!(upload.is_closed());
    assert_eq!(blobs(server.data()), Vec::<PathBuf>::new());
    server.start_again();
    assert_eq!(server.tree(), ["/"]);
}

#[test]
#[ignore = "slow"]
fn a_second_signal_ends_at_once() {
    for (sent, number) in [(Signal::TERM, 15), (Signal::INT, 2)] {
        let mut server = Server::start();
        server.call("/api/mkdir", json!({"Params": "/kept"}));
        let (_upload, _) = half_upload(&server);
        signal::send(server.pid(), sent);
        server.wait_for_log("stopping");
        signal::send(server.pid(), sent);
        assert_eq!(server.wait_for_end().code(), Some(128 + number));
        server.start_again();
        assert_eq!(server.tree(), ["/", "/kept"]);
    }
}

/// Root runs the commands of an installed server, whose node has a user of its own.
#[test]
#[ignore = "needs root"]
fn root_writes_files_that_the_user_of_the_node_can_read() {
    const USER: u32 = 65534;
    assert!(rustix::process::geteuid().is_root(), "run the test as root");
    let mut server = Server::start();
    server.stop_in_order();
    let data = server.data().to_owned();
    let above = data.parent().unwrap();
    std::fs::set_permissions(above, Permissions::from_mode(0o755)).unwrap();
    let mut chown = Command::new("chown");
    chown.args(["-R", &format!("{USER}:{USER}")]).arg(&data);
    assert!(chown.status().unwrap().success());
    server.run(&["operator-token"]);
    for name in ["operator.token", "registry.inbox"] {
        assert_eq!(std::fs::metadata(data.join(name)).unwrap().uid(), USER, "{name}");
    }
    server.start_again();
}

#[test]
fn the_service_manager_learns_the_state_of_the_node() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    // A missing message must not block the test forever.
    manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let wait_for = |state: &str| {
        let mut message = [0; 1024];
        loop {
            let length = manager.recv(&mut message).expect(state);
            let states = std::str::from_utf8(&message[..length]).unwrap();
            if states.lines().any(|line| line == state) {
                return;
            }
        }
    };
    let mut server = Server::start_by(&[], |command| {
        command
            .env("NOTIFY_SOCKET", &path)
            .env("WATCHDOG_USEC", "2000000");
    });
    for state in ["READY=1", "WATCHDOG_USEC=2000000", "WATCHDOG=1"] {
        wait_for(state);
    }
    signal::send(server.pid(), Signal::HUP);
    wait_for("RELOADING=1");
    wait_for("READY=1");
    server.terminate();
    wait_for("STOPPING=1");
    assert!(server.wait_for_end().success());
}

#[test]
fn the_settings_decide_the_number_of_threads() {
    for (setting, prefix, count) in [
        (("login_threads", "0"), "login", 1),
        (("login_threads", "-1"), "login", 2),
        (("shards", "1"), "ssh-", 1),
    ] {
        let server = Server::start_with(&[setting]);
        let count_threads = || {
            let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
            let names = threads
                .flatten()
                .flat_map(|thread| std::fs::read_to_string(thread.path().join("comm")));
            names.filter(|name| name.starts_with(prefix)).count()
        };
        filegrid_harness::poll_eq!(count_threads(), count);
    }
}
