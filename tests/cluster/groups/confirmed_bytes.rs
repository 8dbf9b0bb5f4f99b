//! Each way in that confirms bytes before the end of a file, against each end of its session.

use std::any::Any;
use std::io::Write as _;
use std::time::Duration;

use filegrid_harness::ftp::Ftp;
use filegrid_harness::sftp::{CREATE, NAME, OK, PUT, Sftp, WRITE, account};
use filegrid_harness::wire::Wire;
use filegrid_harness::{Server, poll, poll_eq, random_bytes, tus};
use serde_json::Value;

use super::Cluster;

const SETTINGS: [(&str, &str); 4] = [
    ("sftp_login_timeout_s", "5"),
    ("sftp_idle_timeout_s", "5"),
    ("stall_timeout_s", "1"),
    ("drain_s", "1"),
];
const OLD: &[u8] = b"yesterday";
/// Sizes of confirmed bytes in the log, and in a blob file.
const SIZES: [usize; 2] = [1000, 700_000];
const UNCONFIRMED: &[u8] = b"these bytes get no confirmation";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    SftpInPlace,
    SftpAnew,
    Tus,
    FtpRest,
    FtpAppe,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Close,
    LostConnection,
    Timeout,
    Stop,
    Kill,
    Failover,
}

/// An upload whose first bytes are confirmed, while further ones are on their way.
struct Upload {
    way: Way,
    path: String,
    has_existed: bool,
    /// The file as its client was told that it is stored.
    confirmed: Vec<u8>,
    /// URL of a tus upload.
    url: String,
    /// Keeps the connections open.
    client: Option<Box<dyn Any>>,
}

impl Upload {
    fn begin(node: &Server, way: Way, has_existed: bool, size: usize, end: End) -> Self {
        let name = format!("{way:?}-{has_existed}-{size}");
        let path = format!("/{name}");
        if has_existed {
            node.put(&path, OLD);
        }
        let keeps_old = has_existed && !matches!(way, Way::SftpAnew | Way::Tus);
        let offset = if keeps_old { OLD.len() } else { 0 };
        let bytes = random_bytes(size, 1);
        let confirmed = [&OLD[..offset], &bytes].concat();
        let mut url = String::new();
        let client: Box<dyn Any> = match way {
            Way::SftpInPlace | Way::SftpAnew => {
                let mut sftp = Sftp::start(node);
                let open = sftp.open(&path, if way == Way::SftpAnew { PUT } else { WRITE | CREATE });
                for (at, piece) in (offset as u64..).step_by(100_000).zip(bytes.chunks(100_000)) {
                    assert_eq!(sftp.write(&open, at, piece), OK);
                    assert_eq!(sftp.fsync(&open), OK);
                }
                if end == End::Close {
                    assert_eq!(sftp.close(&open), OK);
                } else {
                    assert_eq!(sftp.write(&open, confirmed.len() as u64, UNCONFIRMED), OK);
                }
                Box::new(sftp)
            }
            Way::Tus => {
                let rest = if end == End::Close { &[] } else { UNCONFIRMED };
                url = tus::create(node, &name, size + rest.len());
                assert_eq!(tus::append(node, &url, 0, &bytes).status, 204);
                Box::new((end != End::Close).then(|| tus::hang(node, &url, size, rest, 1)))
            }
            Way::FtpRest | Way::FtpAppe => {
                let mut ftp = Ftp::login(node);
                let line = |ftp: &mut Ftp, offset: usize| {
                    if way == Way::FtpAppe {
                        return format!("APPE {name}");
                    }
                    ftp.expect(&format!("REST {offset}"), 350);
                    format!("STOR {name}")
                };
                let first = line(&mut ftp, offset);
                ftp.upload(&first, &bytes);
                let data = (end != End::Close).then(|| {
                    let next = line(&mut ftp, confirmed.len());
                    let mut data = ftp.begin(&next);
                    data.write_all(UNCONFIRMED).unwrap();
                    data
                });
                Box::new(FtpClient(Some(ftp), data))
            }
        };
        Self {
            way,
            path,
            has_existed,
            confirmed,
            url,
            client: Some(client),
        }
    }

    /// Checks that the confirmed bytes are published, can be resumed, or are in the bin and reported.
    fn check(&self, node: &Server, end: End) {
        let found = match self.way {
            _ if end == End::Close => node.get(&self.path).body,
            Way::FtpRest | Way::FtpAppe => node.get(&self.path).body,
            Way::SftpInPlace if self.has_existed => node.get(&self.path).body,
            Way::SftpAnew if self.has_existed => {
                let synced = node.restore_synced(&self.path);
                assert_eq!(node.get(&self.path).body, OLD, "{}", self.path);
                synced
            }
            Way::SftpInPlace | Way::SftpAnew | Way::Tus => {
                let old = node.get(&self.path);
                assert!(old.status == 404 || old.body == OLD, "{}", self.path);
                poll(|| self.resume(node));
                let whole = node.get(&self.path).body;
                whole.strip_suffix(UNCONFIRMED).unwrap().to_vec()
            }
        };
        assert!(found == self.confirmed, "{}", self.path);
    }

    /// Sends the rest. Returns false if the node has stored further bytes of the last session meanwhile.
    fn resume(&self, node: &Server) -> bool {
        let rest_from = |offset: usize| &UNCONFIRMED[offset.checked_sub(self.confirmed.len()).unwrap()..];
        if self.way == Way::Tus {
            let offset = tus::offset(node, &self.url);
            return tus::append(node, &self.url, offset, rest_from(offset)).status == 204;
        }
        let mut sftp = Sftp::start(node);
        let offset = sftp.stat(&self.path).unwrap().0;
        let open = sftp.open(&self.path, WRITE);
        sftp.write(&open, offset, rest_from(offset as usize)) == OK && sftp.close(&open) == OK
    }
}

/// Connections of an FTP client, which it loses like a killed one.
struct FtpClient(Option<Ftp>, Option<Wire>);

impl Drop for FtpClient {
    #[allow(clippy::disallowed_methods, reason = "a test's thread may sleep")]
    fn drop(&mut self) {
        drop(self.0.take());
        // The node trusts a data connection that ends at once.
        std::thread::sleep(Duration::from_millis(60));
        drop(self.1.take());
    }
}

/// Returns true if a session of FTP or SFTP still has an upload.
fn is_uploading(node: &Server) -> bool {
    let sessions = node.ask_admin(node.operator_token(), "GET", "/admin/sessions", &Value::Null);
    sessions.text().contains("\"upload\"")
}

fn confirmed_bytes_survive(end: End) {
    let mut cluster = Cluster::replicated(2, &SETTINGS);
    account(&cluster.nodes[0], NAME, "/", "RW");
    let mut uploads = Vec::new();
    for way in [
        Way::SftpInPlace,
        Way::SftpAnew,
        Way::Tus,
        Way::FtpRest,
        Way::FtpAppe,
    ] {
        for has_existed in [false, true] {
            uploads.extend(SIZES.map(|size| Upload::begin(&cluster.nodes[0], way, has_existed, size, end)));
        }
    }
    assert!(end == End::Close || is_uploading(&cluster.nodes[0]));
    match end {
        End::Close | End::LostConnection => uploads.iter_mut().for_each(|upload| upload.client = None),
        End::Timeout => {}
        End::Stop => cluster.nodes[0].stop_and_restart(),
        End::Kill => cluster.nodes[0].kill_and_restart(),
        End::Failover => cluster.kill(0),
    }
    let node = &cluster.nodes[usize::from(end == End::Failover)];
    poll_eq!(node.get("/FtpAppe-true-1000").status, 200);
    poll(|| !is_uploading(node));
    uploads.iter().for_each(|upload| upload.check(node, end));
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_close() {
    confirmed_bytes_survive(End::Close);
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_lost_connection() {
    confirmed_bytes_survive(End::LostConnection);
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_timeout() {
    confirmed_bytes_survive(End::Timeout);
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_stop() {
    confirmed_bytes_survive(End::Stop);
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_kill() {
    confirmed_bytes_survive(End::Kill);
}

#[test]
#[ignore = "slow"]
fn confirmed_bytes_survive_a_failover() {
    confirmed_bytes_survive(End::Failover);
}

#[test]
#[ignore = "slow"]
fn a_quiet_session_at_another_node_lasts_as_long_as_its_file_is_open() {
    let cluster = Cluster::replicated(2, &SETTINGS);
    account(&cluster.nodes[1], NAME, "/", "RW");
    let mut sftp = Sftp::start(&cluster.nodes[1]);
    let open = sftp.open("/f", PUT);
    assert_eq!(sftp.write(&open, 0, OLD), OK);
    sftp.stay_quiet(Duration::from_secs(16));
    assert_eq!(sftp.close(&open), OK);
    assert_eq!(cluster.nodes[0].get("/f").body, OLD);
    assert!(sftp.has_ended());
}
