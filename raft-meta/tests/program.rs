//! Tests the program `filegrid-meta` as an operator runs it.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use filegrid_common::rpc::{Credentials, Destination, Dialer, Identity};
use filegrid_meta::cluster_state;
use filegrid_meta::raft::Client;
use rustix::process::{Pid, Signal, kill_process};

fn secret(data: &Path) -> PathBuf {
    data.with_extension("secret")
}

struct Program {
    child: Child,
    metrics: u16,
    client: Client,
}

impl Program {
    /// Starts a member and waits until it listens.
    async fn start(data: &Path) -> Self {
        let _ = std::fs::remove_file(data.join("ports.json"));
        let mut child = command(data)
            .env("FILEGRID_META_SECRET_FILE", secret(data))
            .spawn()
            .unwrap();
        let mut attempts = 0..12_000;
        let (port, metrics) = loop {
            let ports = std::fs::read(data.join("ports.json")).unwrap_or_default();
            if let Ok(ports) = serde_json::from_slice::<serde_json::Value>(&ports)
                && let Some(metrics) = ports["metrics"].as_u64()
            {
                break (ports["wire"].as_u64().unwrap(), u16::try_from(metrics).unwrap());
            }
            assert!(child.try_wait().unwrap().is_none(), "the program has exited");
            assert!(attempts.next().is_some(), "the program does not listen");
            tokio::time::sleep(Duration::from_millis(10)).await;
        };
        let identity = Identity::node("7");
        let security = Credentials::SharedSecret(secret(data)).load(&identity).unwrap();
        let dialer = Dialer::new("filegrid", identity, security);
        let address = format!("127.0.0.1:{port}");
        let client = Client::new(dialer, vec![Destination { member: 1, address }]);
        Self {
            child,
            metrics,
            client,
        }
    }

    /// Admits a node and returns the epoch of its start.
    async fn enter(&self) -> u64 {
        let command = cluster_state::StoreCommand::Admit {
            node: 7,
            logs: 1,
            start: cluster_state::Start::default(),
        };
        let answered = self.client.propose(&command.encode().unwrap()).await.unwrap();
        match cluster_state::Reply::decode(&answered.answer).unwrap() {
            cluster_state::Reply::Entered { epoch, .. } => epoch,
            other => panic!("{other:?}"),
        }
    }

    fn terminate(mut self) -> ExitStatus {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        self.child.wait().unwrap()
    }
}

fn command(data: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegrid-meta"));
    command.arg("--data").arg(data).args(["--listen", "127.0.0.1:0"]);
    command.env("FILEGRID_META_METRICS", "127.0.0.1:0");
    command.env("FILEGRID_META_MEMBERS", "1@127.0.0.1:1");
    command
}

#[tokio::test]
async fn a_member_remembers_over_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let member = Program::start(&data).await;
    assert_eq!(member.enter().await, 1);
    assert!(member.terminate().success());
    let member = Program::start(&data).await;
    assert_eq!(member.enter().await, 2);
    assert!(member.terminate().success());
}

#[tokio::test]
async fn a_first_start_that_fails_while_it_creates_the_store_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let member = command(&data);
    // The journal of a new store is longer than this limit.
    let mut start = Command::new("sh");
    start.args(["-c", "trap '' XFSZ; ulimit -f 1000; exec \"$@\"", "sh"]);
    start.arg(member.get_program()).args(member.get_args());
    start.envs(member.get_envs().map(|(name, value)| (name, value.unwrap())));
    start.env("FILEGRID_META_SECRET_FILE", secret(&data));
    let errors = String::from_utf8(start.output().unwrap().stderr).unwrap();
    assert!(errors.contains("FileTooLarge"), "{errors}");
    let member = Program::start(&data).await;
    assert_eq!(member.enter().await, 1);
    assert!(member.terminate().success());
}

/// Sends a request to the health server and returns the response.
fn probe(port: u16, request: &str) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test]
async fn a_member_tells_how_it_is() {
    let directory = tempfile::tempdir().unwrap();
    let member = Program::start(&directory.path().join("data")).await;
    // Admission needs a leader, so the member is ready afterwards.
    member.enter().await;
    for path in ["/livez", "/readyz", "/readyz/"] {
        let answer = probe(member.metrics, &format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n"));
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(answer.ends_with("\r\n\r\nok\n"), "{answer}");
    }
    let answer = probe(member.metrics, "GET /metrics HTTP/1.1\r\nHost: a\r\n\r\n");
    for line in [
        "filegrid_ready 1\n",
        "filegrid_raft_leads 1\n",
        "filegrid_raft_member_votes{member=\"1\"} 1\n",
        "filegrid_build_info{version=\"",
        "# EOF\n",
    ] {
        assert!(answer.contains(line), "{line} in {answer}");
    }
    assert!(member.terminate().success());
}

#[test]
fn what_is_wrong_is_said() {
    let directory = tempfile::tempdir().unwrap();
    let output = command(&directory.path().join("data")).output().unwrap();
    assert!(!output.status.success());
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(said.contains("tls_authority"), "{said}");
}

#[test]
fn mistakes_in_variables_are_named_whatever_the_log_filter_is() {
    use std::os::unix::ffi::OsStrExt as _;

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("member.toml");
    std::fs::write(&file, "plain_text = true\n").unwrap();
    for (filter, named) in [
        ("off", "secret_file"),
        ("warning", "not a level"),
        ("warn", "FILEGRID_META_MEMBERS?"),
    ] {
        let mut command = command(&directory.path().join("data"));
        command
            .arg("--config")
            .arg(&file)
            .stderr(std::process::Stdio::piped());
        command.env("FULL_NAME", std::ffi::OsStr::from_bytes(b"M\xfcller"));
        command
            .env("FILEGRID_META_MEMBER", "1@a:1")
            .env("FILEGRID_META_LOG", filter);
        let output = command.output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(
            said.contains(named) && said.contains("replaces plain_text"),
            "{said}"
        );
    }
}
