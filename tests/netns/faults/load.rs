//! Real clients of all protocols, and probes that notice when a group does not answer.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use filegrid_common::clock::now_ms;
use filegrid_harness::ftp::PASSWORD;
use filegrid_harness::process::run;
use filegrid_harness::{random_bytes, request};
use filegrid_journal::sim::Random;
use filegrid_test_history::{Access, History, MISSING};

use super::{now, pause};
use crate::netns::site::curl;

/// Value of a read whose bytes no client has written.
pub(super) const DAMAGED: u64 = u64::MAX;
/// File of the probes, which no webhook or mirror follows.
pub(super) const PROBED: &str = "/probe";
/// Time after which a probe tries again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Rest,
    Dav,
    Ftp,
    Ftps,
    Sftp,
    Scp,
}

use Protocol::{Dav, Ftp, Ftps, Rest, Scp, Sftp};

const PROTOCOLS: [Protocol; 6] = [Rest, Dav, Ftp, Ftps, Sftp, Scp];

/// An association with what its clients have seen.
pub(super) struct Customer {
    pub name: String,
    /// Login names of the accounts that read and write.
    pub logins: [String; 2],
    /// Number of successful requests by protocol.
    pub done: [AtomicU64; PROTOCOLS.len()],
    pub token: String,
    pub history: Mutex<History>,
    /// Downloads and logins that have succeeded.
    pub activities: Mutex<Vec<Done>>,
    /// Time of the last answer to a probe, and the longest time without one since it was reset.
    pub answers: Mutex<(Instant, Duration)>,
}

/// Download or login that the history of the server must have, unless a gap overlaps its period.
#[derive(Debug)]
pub(super) struct Done {
    /// Values that its event has, by their JSON pointers.
    pub fields: Vec<(&'static str, serde_json::Value)>,
    /// Time from the request to its end, in Unix milliseconds.
    pub period_ms: (i64, i64),
}

/// State that all clients share.
pub(super) struct Load {
    pub customers: Vec<Customer>,
    pub is_over: AtomicBool,
    /// Host of the present fault, or 0.
    pub failing_host: AtomicU8,
    last_value: AtomicU64,
    scratch: PathBuf,
}

/// Returns the length of the file with a value. No two have the same, and each eighth one is large.
pub(super) fn size_of(value: u64) -> usize {
    // A blob file, a picture in the log, and small files.
    let least = match value % 24 {
        0 => 530_000,
        8 => 140_000,
        _ => 8,
    };
    usize::try_from(value).unwrap() + least
}

fn content(value: u64) -> Vec<u8> {
    [
        value.to_le_bytes().to_vec(),
        random_bytes(size_of(value) - 8, value),
    ]
    .concat()
}

/// Returns the value of a file with these bytes.
pub(super) fn value_of(bytes: &[u8]) -> u64 {
    let value = bytes.first_chunk().map(|first| u64::from_le_bytes(*first));
    value
        .filter(|value| *value < 1 << 24 && bytes == content(*value))
        .unwrap_or(DAMAGED)
}

impl Load {
    pub(super) fn new(customers: Vec<Customer>, scratch: &Path) -> Self {
        let askpass = scratch.join("askpass");
        std::fs::write(&askpass, format!("#!/bin/sh\necho '{PASSWORD}'\n")).unwrap();
        std::fs::set_permissions(askpass, std::fs::Permissions::from_mode(0o700)).unwrap();
        Self {
            customers,
            is_over: false.into(),
            failing_host: 0.into(),
            last_value: 0.into(),
            scratch: scratch.to_owned(),
        }
    }

    pub(super) fn continues_after(&self, time: Duration) -> bool {
        pause(time);
        !self.is_over.load(Ordering::Relaxed)
    }

    /// Uploads and downloads through one node until the test is over.
    pub(super) fn work(&self, customer: &Customer, host: u8, seed: u64) {
        let (mut random, mut index) = (Random::new(seed), 0);
        while self.continues_after(Duration::from_millis(random.below(4000))) {
            let value = self.last_value.fetch_add(1, Ordering::Relaxed) + 1;
            let kind = random.below(10);
            index = (index + 1) % PROTOCOLS.len();
            let path = match kind {
                0 => format!("/inbox/{value}"),
                1 => format!("/files/once-{value}"),
                _ => format!("/files/shared-{}", random.below(2)),
            };
            let (local, begun) = (
                self.scratch.join(value.to_string()),
                customer.history.lock().unwrap().begin(),
            );
            let (is_upload, protocol) = (kind < 6, PROTOCOLS[index]);
            if is_upload {
                std::fs::write(&local, content(value)).unwrap();
            }
            let begun_ms = now_ms();
            let outcome = self.transfer(
                customer,
                (protocol, host),
                is_upload,
                &path,
                local.to_str().unwrap(),
            );
            let access = match (is_upload, outcome) {
                (true, Some(true)) => Some(Access::Write(value)),
                (true, _) => {
                    let took_ms = now_ms() - begun_ms;
                    println!("  {protocol:?} to host {host} has failed for {path} after {took_ms} ms");
                    Some(Access::Attempt(value))
                }
                (false, Some(true)) => {
                    let value = std::fs::read(&local).map_or(DAMAGED, |bytes| value_of(&bytes));
                    if value == DAMAGED {
                        println!("{protocol:?} has reported success for {path}, with wrong bytes or none");
                    }
                    Some(Access::Read(value))
                }
                (false, Some(false)) => Some(Access::Read(MISSING)),
                (false, None) => None,
            };
            let period_ms = (begun_ms, now_ms());
            let note = |fields| {
                customer
                    .activities
                    .lock()
                    .unwrap()
                    .push(Done { fields, period_ms })
            };
            if let (Some(Access::Read(value)), Some(true)) = (access, outcome) {
                let file = [
                    ("/subject", path.as_str().into()),
                    ("/data/bytes", size_of(value % DAMAGED).into()),
                ];
                note(
                    [("/type", "file.downloaded".into())]
                        .into_iter()
                        .chain(file)
                        .collect(),
                );
            }
            // A node that fails loses the logins that it has not sent to their home, and no gap reports that.
            let is_failing = self.failing_host.load(Ordering::Relaxed) == host;
            if outcome == Some(true) && !matches!(protocol, Rest | Dav) && !is_failing {
                let name = customer.logins[usize::from(is_upload)].as_str();
                note(vec![
                    ("/type", "login.succeeded".into()),
                    ("/data/name", name.into()),
                ]);
            }
            if let Some(access) = access {
                customer.history.lock().unwrap().end(&path, begun, access);
            }
            customer.done[index].fetch_add(u64::from(outcome == Some(true)), Ordering::Relaxed);
            let _ = std::fs::remove_file(local);
        }
    }

    /// Transfers a file.
    ///
    /// Returns false if the server says that it is missing, and `None` after other failures.
    fn transfer(
        &self,
        customer: &Customer,
        (protocol, host): (Protocol, u8),
        is_upload: bool,
        path: &str,
        local: &str,
    ) -> Option<bool> {
        // An account sees its own interrupted uploads, which are no files yet.
        let account = &customer.logins[usize::from(is_upload)];
        let (login, bearer) = (
            format!("{account}:{PASSWORD}"),
            format!("Authorization: Bearer {}", customer.token),
        );
        let (host, direction) = (format!("10.0.0.{host}"), if is_upload { "-T" } else { "-o" });
        let (directory, name) = path.rsplit_once('/').unwrap();
        let (status, _) = match protocol {
            Rest if is_upload => {
                let meta = format!(r#"meta={{"files":[{{"field":"f","path":"{directory}"}}]}}"#);
                let (url, file) = (
                    format!("http://{host}:8080/api/upload"),
                    format!("f=@{local};filename={name}"),
                );
                curl(&[&url, "-H", &bearer, "--form-string", &meta, "-F", &file])
            }
            Rest => curl(&[
                &format!("http://{host}:8080/api/download/single?path={path}"),
                "-H",
                &bearer,
                "-o",
                local,
            ]),
            Dav => curl(&[
                &format!("https://{host}/dav{path}"),
                "-u",
                &login,
                direction,
                local,
            ]),
            Ftp | Ftps => {
                let url = format!("{}://{host}{path}", if protocol == Ftp { "ftp" } else { "ftps" });
                // Otherwise curl asks for the size, and silently cuts off a file that has grown before its download.
                curl(&[&url, "-u", &login, direction, local, "--ignore-content-length"])
            }
            Sftp | Scp => {
                let remote = format!("{account}@{host}:{path}");
                let paths = if is_upload {
                    [local, &remote]
                } else {
                    [&remote, local]
                };
                return self
                    .copy_by_ssh(if protocol == Scp { "-O" } else { "-s" }, paths)
                    .then_some(true);
            }
        };
        match status {
            200..300 => Some(true),
            404 => Some(false),
            _ => None,
        }
    }

    fn copy_by_ssh(&self, protocol: &str, paths: [&str; 2]) -> bool {
        let mut command = Command::new("timeout");
        command.args(["45", "scp", "-q", protocol, "-F", "/dev/null"]);
        for option in [
            "StrictHostKeyChecking=no",
            "UserKnownHostsFile=/dev/null",
            "PreferredAuthentications=password",
            "KexAlgorithms=curve25519-sha256",
            "ConnectTimeout=3",
        ] {
            command.args(["-o", option]);
        }
        command
            .env("SSH_ASKPASS", self.scratch.join("askpass"))
            .env("SSH_ASKPASS_REQUIRE", "force");
        run(command.args(paths)).status.success()
    }

    /// Writes and reads one small file through a node, without a program in between, and notes the answers.
    pub(super) fn probe(&self, customer: &Customer, host: u8) {
        let send = |method, body: &[u8]| {
            let mut stream =
                TcpStream::connect_timeout(&([10, 0, 0, host], 8080).into(), PROBE_TIMEOUT).ok()?;
            stream.set_read_timeout(Some(PROBE_TIMEOUT)).unwrap();
            let (target, mut response) = (format!("/dav{PROBED}"), Vec::new());
            let request = request(&customer.token, method, &target, &[("Connection", "close")], body);
            stream
                .write_all(&request)
                .and_then(|()| stream.read_to_end(&mut response))
                .ok()?;
            let status: u16 = String::from_utf8_lossy(response.get(9..12)?).parse().ok()?;
            // A response may break off behind its head.
            let body = response.split_off(memchr::memmem::find(&response, b"\r\n\r\n")? + 4);
            Some((status, body))
        };
        let history = || customer.history.lock().unwrap();
        while self.continues_after(Duration::from_millis(400)) {
            let begun = history().begin();
            let value = begun.unsigned_abs();
            let status = send("PUT", &value.to_le_bytes()).map_or(0, |(status, _)| status);
            let is_stored = (200..300).contains(&status);
            history().end(
                PROBED,
                begun,
                if is_stored {
                    Access::Write(value)
                } else {
                    Access::Attempt(value)
                },
            );
            // A refusal for lack of space is an answer too.
            if !is_stored && status != 507 {
                continue;
            }
            let mut answers = customer.answers.lock().unwrap();
            *answers = (now(), answers.1.max(answers.0.elapsed()));
            drop(answers);
            pause(Duration::from_millis(100));
            let begun = history().begin();
            match send("GET", b"").map(|(status, body)| (status, body.try_into())) {
                Some((200, Ok(bytes))) => {
                    history().end(PROBED, begun, Access::Read(u64::from_le_bytes(bytes)))
                }
                Some((404, _)) => history().end(PROBED, begun, Access::Read(MISSING)),
                _ => {}
            }
        }
    }
}
