//! Tests of connections with a channel whose client reads no replies.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use filegrid_harness::process::{Running, spawn};
use filegrid_harness::sftp::{NAME, server};
use filegrid_harness::ssh_channels::{SshChannels, run_clients, sftp_request};
use filegrid_harness::{Server, directory, poll, random_bytes};
use russh::client::Msg;
use russh::{Channel, ChannelMsg};

use crate::sftp::openssh::command;

/// Text in the access log for a download by SCP that its client has given up.
const ABORTED: &str = "the client disconnected before the end of the file";

/// Waits for the first byte of a channel, which uses up its window.
async fn use_up_window(channel: &mut Channel<Msg>) {
    while !matches!(channel.wait().await.unwrap(), ChannelMsg::Data { .. }) {}
}

async fn exit_status(mut channel: Channel<Msg>) -> u32 {
    loop {
        if let ChannelMsg::ExitStatus { exit_status } = channel.wait().await.unwrap() {
            return exit_status;
        }
    }
}

/// Asserts that a session runs to its end: an upload of no files, whose only reply is one byte.
async fn assert_served(client: &SshChannels) {
    let channel = client.exec("scp -t /").await;
    channel.eof().await.unwrap();
    assert_eq!(exit_status(channel).await, 0);
}

#[test]
fn a_paused_or_aborted_download_stops_no_other_channel() {
    let server = server();
    server.put("/f", &random_bytes(4 << 20, 1));
    run_clients(async {
        let client = SshChannels::connect_without_window(server.port_of("sftp")).await;
        let mut download = client.exec("scp -f /f").await;
        download.data_bytes(vec![0, 0]).await.unwrap();
        use_up_window(&mut download).await;
        assert_served(&client).await;
        download.close().await.unwrap();
        assert_served(&client).await;
        poll(|| server.log().contains(ABORTED));
    });
}

#[test]
#[ignore = "slow"]
fn a_refused_command_without_a_window_stops_no_other_channel() {
    let server = server();
    run_clients(async {
        let client = SshChannels::connect_without_window(server.port_of("sftp")).await;
        assert_eq!(exit_status(client.exec("ls").await).await, 1);
        assert_served(&client).await;
    });
}

/// Paramiko sends that many requests for a file of 4 GB.
#[test]
#[ignore = "slow"]
fn a_window_full_of_small_requests_stops_no_other_channel() {
    let server = server();
    let bytes = random_bytes(20 << 20, 1);
    run_clients(async {
        let client = SshChannels::connect_without_window(server.port_of("sftp")).await;
        let paused = client.start_sftp().await;
        let request = sftp_request(5, 1, |out| out.extend([0; 24]));
        paused.data_bytes(request.repeat(120_000)).await.unwrap();
        let upload = client.exec("scp -t /").await;
        let head = format!("C0644 {} f\n", bytes.len());
        upload
            .data_bytes([head.as_bytes(), &bytes, &[0]].concat())
            .await
            .unwrap();
        assert_served(&client).await;
        poll(|| server.get("/f").body == bytes);
    });
}

/// Returns a command for an OpenSSH client that shares one connection with the others.
fn sharing(server: &Server, program: &str) -> Command {
    let mut command = command(server, program);
    let port = format!("Port={}", server.port_of("sftp"));
    command.args(["-o", "ControlPath=control", "-o", &port]);
    command.current_dir(directory(server, "files"));
    command
}

#[test]
#[ignore = "needs ssh, scp"]
fn openssh_downloads_beside_a_paused_and_an_aborted_download() {
    let server = server();
    let (at, host) = (directory(&server, "files"), format!("{NAME}@127.0.0.1"));
    let bytes = random_bytes(12 << 20, 1);
    server.put("/f", &bytes);
    let _master = Running(spawn(sharing(&server, "ssh").args(["-M", "-N", &host])));
    poll(|| at.join("control").exists());
    let download = |name: &str| {
        let mut scp = Running(spawn(sharing(&server, "scp").args([&format!("{host}:/f"), name])));
        poll(|| scp.0.try_wait().unwrap().is_some());
        assert!(std::fs::read(at.join(name)).unwrap() == bytes);
    };
    let mut paused = sharing(&server, "ssh");
    paused.args([&host, "scp -f /f"]);
    let mut paused = Running(spawn(paused.stdin(Stdio::piped()).stdout(Stdio::piped())));
    paused.0.stdin.as_mut().unwrap().write_all(&[0, 0]).unwrap();
    paused
        .0
        .stdout
        .as_mut()
        .unwrap()
        .read_exact(&mut [0; 1000])
        .unwrap();
    download("beside");
    drop(paused);
    download("after");
    poll(|| server.log().contains(ABORTED));
}
