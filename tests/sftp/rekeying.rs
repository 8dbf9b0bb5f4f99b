//! Tests of transfers over a long line during which SSH renews its keys, and of files beyond 4 GiB.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use filegrid_harness::long_line::LongLine;
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::sftp::{NAME, READ, Sftp, server, server_with};
use filegrid_harness::ssh_channels::{SshChannels, run_clients};
use filegrid_harness::{Server, directory, random_bytes};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use russh::Limits;
use russh::client::Config;

use crate::sftp::openssh::command;

const MIB: usize = 1 << 20;
const ROUND_TRIP: Duration = Duration::from_millis(100);

/// Starts a node that renews the keys after this many bytes.
fn server_rekeying_after(bytes: usize) -> Server {
    server_with(&[("test_ssh_rekey_bytes", &bytes.to_string())])
}

fn line_to(server: &Server) -> LongLine {
    LongLine::start(server.port_of("sftp"), ROUND_TRIP)
}

#[test]
#[ignore = "slow"]
fn an_upload_survives_rekeying_by_the_node() {
    let server = server_rekeying_after(4 * MIB);
    let line = LongLine::start(server.port_of("sftp"), Duration::ZERO);
    let bytes = random_bytes(12 * MIB, 1);
    run_clients(async {
        let client = SshChannels::connect(line.port, Config::default()).await;
        client.put_by_sftp("/f", &bytes).await;
        assert!(client.rekey_count() > 0);
    });
    assert!(server.get("/f").body == bytes);
}

/// Uploads by SFTP and SCP at once, then downloads, then does all four.
///
/// Each step repeats until the keys have changed.
fn transfer_across_rekeying(server: &Server, limits: Limits) {
    let line = line_to(server);
    let bytes = random_bytes(6 * MIB, 1);
    server.put("/down", &bytes);
    let mut config = Config::default();
    config.limits = limits;
    config.window_size = 8 << 20;
    run_clients(async {
        let client = SshChannels::connect(line.port, config).await;
        let upload = async || {
            tokio::join!(
                client.put_by_sftp("/sftp", &bytes),
                client.put_by_scp("/scp", &bytes)
            );
        };
        let download = async || {
            let (sftp, scp) = tokio::join!(
                client.get_by_sftp("/down", bytes.len()),
                client.get_by_scp("/down")
            );
            assert!(sftp == bytes && scp == bytes);
        };
        for step in 0..3 {
            let before = client.rekey_count();
            while client.rekey_count() == before {
                match step {
                    0 => upload().await,
                    1 => download().await,
                    _ => _ = tokio::join!(upload(), download()),
                }
            }
        }
    });
    assert!(server.get("/sftp").body == bytes && server.get("/scp").body == bytes);
}

#[test]
#[ignore = "slow"]
fn channels_survive_rekeying_by_the_node_after_bytes() {
    transfer_across_rekeying(&server_rekeying_after(4 * MIB), Limits::default());
}

#[test]
#[ignore = "slow"]
fn channels_survive_rekeying_by_the_node_after_time() {
    transfer_across_rekeying(&server_with(&[("test_ssh_rekey_ms", "400")]), Limits::default());
}

#[test]
#[ignore = "slow"]
fn channels_survive_rekeying_by_the_client_after_bytes() {
    transfer_across_rekeying(
        &server(),
        Limits::new(4 * MIB, 4 * MIB, Duration::from_secs(3600)),
    );
}

#[test]
#[ignore = "slow"]
fn channels_survive_rekeying_by_the_client_after_time() {
    transfer_across_rekeying(
        &server(),
        Limits::new(1 << 30, 1 << 30, Duration::from_millis(400)),
    );
}

/// The keys change while the channels have wide windows.
#[test]
#[ignore = "slow"]
fn ten_uploads_survive_rekeying() {
    let server = server_rekeying_after(100 * MIB);
    let line = line_to(&server);
    let bytes = random_bytes(18 * MIB, 1);
    let paths: Vec<_> = (0..10).map(|number| format!("/f{number}")).collect();
    run_clients(async {
        let client = SshChannels::connect(line.port, Config::default()).await;
        join_all(paths.iter().map(|path| client.put_by_scp(path, &bytes))).await;
        assert_eq!(client.rekey_count(), 1);
    });
    assert!(server.get("/f9").body == bytes);
}

#[test]
#[ignore = "slow"]
fn a_client_that_ignores_rekeying_cannot_pile_up_requests() {
    let server = server_rekeying_after(MIB);
    let line = LongLine::start(server.port_of("sftp"), Duration::ZERO);
    run_clients(async {
        let client = SshChannels::connect(line.port, Config::default()).await;
        let channel = client.handle.channel_open_session().await.unwrap();
        line.lose_replies();
        channel.data_bytes(vec![0; 2 * MIB]).await.unwrap();
        let opens = (0..5000).map(|_| client.handle.channel_open_session());
        let mut opens: FuturesUnordered<_> = opens.collect();
        // Without replies, a request ends only with the connection. Keep-alive messages would end that after 2 minutes.
        let first = tokio::time::timeout(Duration::from_secs(60), opens.next()).await;
        assert!(
            matches!(first, Ok(Some(Err(_)))),
            "the node must close the connection"
        );
    });
    Sftp::start(&server).put("/f", b"goes on");
}

/// Copies a file by OpenSSH's `scp`, and returns the number of key exchanges after the first one.
///
/// A path that begins with `:` is on the server.
fn copy(server: &Server, port: u16, options: &[&str], paths: [&str; 2]) -> usize {
    let mut scp = command(server, "scp");
    scp.args(["-v", "-c", "aes128-gcm@openssh.com", "-P", &port.to_string()]);
    let paths = paths.map(|path| path.replace(':', &format!("{NAME}@127.0.0.1:")));
    let output = run(scp
        .args(options)
        .args(paths)
        .current_dir(directory(server, "files")));
    assert_success(&output);
    String::from_utf8_lossy(&output.stderr)
        .matches("SSH2_MSG_NEWKEYS received")
        .count()
        - 1
}

/// Uploads and downloads by SFTP and by the old protocol of SCP.
fn copy_across_rekeying(server: &Server, limit: &str) {
    let (line, at) = (line_to(server), directory(server, "files"));
    let bytes = random_bytes(16 * MIB, 1);
    std::fs::write(at.join("up"), &bytes).unwrap();
    for (protocol, remote) in [("-s", ":/sftp"), ("-O", ":/scp")] {
        for paths in [["up", remote], [remote, "down"]] {
            let rekey_count = copy(server, line.port, &[protocol, "-o", limit], paths);
            assert!(rekey_count > 0, "{paths:?}");
        }
        assert!(std::fs::read(at.join("down")).unwrap() == bytes, "{protocol}");
        std::fs::remove_file(at.join("down")).unwrap();
    }
}

#[test]
#[ignore = "needs scp"]
fn openssh_survives_rekeying_by_the_node() {
    copy_across_rekeying(&server_rekeying_after(6 * MIB), "RekeyLimit=default");
}

#[test]
#[ignore = "needs scp"]
fn openssh_survives_its_own_rekeying() {
    copy_across_rekeying(&server(), "RekeyLimit=6M");
}

/// Creates a sparse file of 4 GiB and 1 MiB.
///
/// Returns its random bytes from 1 MiB before that boundary.
fn create_huge_file(path: &Path) -> Vec<u8> {
    let (file, end) = (File::create(path).unwrap(), random_bytes(2 * MIB, 2));
    file.write_all_at(&random_bytes(2 * MIB, 1), 0).unwrap();
    file.write_all_at(&end, (1 << 32) - MIB as u64).unwrap();
    end
}

/// Crosses the real threshold of rekeying, and the range of 32 bits in offsets, sizes and windows.
#[test]
#[ignore = "takes minutes; needs scp"]
fn files_beyond_4_gib_pass_in_both_directions() {
    for protocol in ["-s", "-O"] {
        let server = server();
        let (line, at) = (line_to(&server), directory(&server, "files"));
        let end = create_huge_file(&at.join("up"));
        assert!(copy(&server, line.port, &[protocol], ["up", ":/f"]) >= 3);
        let mut sftp = Sftp::start(&server);
        assert_eq!(sftp.stat("/f").unwrap().0, (1 << 32) + MIB as u64);
        let open = sftp.open("/f", READ);
        assert_eq!(
            sftp.read(&open, (1 << 32) - 10, 20).unwrap(),
            end[MIB - 10..MIB + 10]
        );
        assert_eq!(
            sftp.read(&open, (1 << 32) + 10, 20).unwrap(),
            end[MIB + 10..MIB + 30]
        );
        // OpenSSH's window of 2 MiB would make the line take five minutes.
        assert!(copy(&server, server.port_of("sftp"), &[protocol], [":/f", "down"]) >= 3);
        assert_success(&run(Command::new("cmp").args(["up", "down"]).current_dir(&at)));
    }
}
