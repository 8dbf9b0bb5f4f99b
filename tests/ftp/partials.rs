//! Tests of resumable uploads over FTP.

use std::io::Write as _;
use std::process::Command;

use filegrid_harness::ftp::{Ftp, NAME, PASSWORD, account, server, server_with};
use filegrid_harness::process::{assert_success, run};
use filegrid_harness::wire::Wire;
use filegrid_harness::{Server, blobs, directory, poll, poll_eq, random_bytes};
use serde_json::json;

/// Sizes of an inline blob, of a larger one, and of a file above the smallest buffer.
const SIZES: [usize; 3] = [2000, 100_000, 600_000];

/// Logs in with TLS, so that the server receives all bytes before an upload is cut off.
#[track_caller]
fn login_as(server: &Server, name: &str) -> Ftp {
    let mut ftp = Ftp::connect(server);
    ftp.secure(server);
    assert!(ftp.try_login(name));
    ftp
}

fn login(server: &Server) -> Ftp {
    login_as(server, NAME)
}

/// Starts an upload, sends some bytes, and closes the connection without close_notify.
#[track_caller]
fn broken(ftp: &mut Ftp, line: &str, bytes: &[u8]) {
    let Wire::Secure(mut stream) = ftp.begin(line) else {
        panic!("not secure")
    };
    stream.write_all(bytes).unwrap();
    stream.flush().unwrap();
    stream.sock.shutdown(std::net::Shutdown::Write).unwrap();
    ftp.expect_reply(426);
}

#[track_caller]
fn size(ftp: &mut Ftp, name: &str) -> usize {
    let text = ftp.expect(&format!("SIZE {name}"), 213);
    text.trim_end()[4..].parse().unwrap()
}

#[test]
fn a_broken_upload_of_a_new_file_goes_on() {
    let server = server();
    account(&server, "bert", "/", "RW");
    let mut bert = login_as(&server, "bert");
    for length in SIZES {
        let bytes = random_bytes(length, 1);
        let name = format!("f{length}");
        let mut ftp = login(&server);
        broken(&mut ftp, &format!("STOR {name}"), &bytes[..length / 2]);
        // Another session resumes the upload and is interrupted too.
        let mut ftp = login(&server);
        assert_eq!(size(&mut ftp, &name), length / 2);
        let facts = ftp.expect(&format!("MLST {name}"), 250);
        assert!(facts.contains(&format!("size={};", length / 2)), "{facts}");
        ftp.expect(&format!("REST {}", length / 2), 350);
        broken(
            &mut ftp,
            &format!("STOR {name}"),
            &bytes[length / 2..length / 4 * 3],
        );
        assert_eq!(size(&mut ftp, &name), length / 4 * 3);
        // The resumable upload is invisible in listings and to other accounts.
        assert!(!ftp.listing("NLST").contains(&name));
        bert.expect(&format!("SIZE {name}"), 550);
        ftp.passive();
        ftp.expect(&format!("RETR {name}"), 550);
        ftp.expect(&format!("REST {}", length + 1), 350);
        ftp.passive();
        ftp.expect(&format!("STOR {name}"), 554);
        ftp.expect(&format!("REST {}", length / 4 * 3), 350);
        ftp.upload(&format!("STOR {name}"), &bytes[length / 4 * 3..]);
        assert!(server.get(&format!("/{name}")).body == bytes);
        assert_eq!(size(&mut ftp, &name), length);
        assert!(ftp.download(&format!("RETR {name}")) == bytes);
    }
    assert!(ftp_hash(&server, "f600000").contains(" 0-600000 "));
}

fn ftp_hash(server: &Server, name: &str) -> String {
    login(server).expect(&format!("HASH {name}"), 213)
}

#[test]
#[ignore = "slow"]
fn what_is_kept_is_cut_continued_or_dropped() {
    let server = server();
    let mut ftp = login(&server);
    for length in SIZES {
        let bytes = random_bytes(length, 2);
        // An offset inside the stored part truncates it.
        broken(&mut ftp, "STOR f", &bytes[..length / 2]);
        ftp.expect(&format!("REST {}", length / 3), 350);
        ftp.upload("STOR f", b"end");
        let cut = [&bytes[..length / 3], b"end"].concat();
        assert!(server.get("/f").body == cut, "{length}");
        ftp.expect("DELE f", 250);
        // APPE continues at the end, as curl does it.
        broken(&mut ftp, "STOR f", &bytes[..length / 2]);
        ftp.upload("APPE f", &bytes[length / 2..]);
        assert!(server.get("/f").body == bytes, "{length}");
        // No resumable upload is kept for an existing file, since `SIZE` must return the size of that file.
        for line in ["APPE f", "STOR f"] {
            broken(&mut ftp, line, b"other");
            assert_eq!(size(&mut ftp, "f"), length);
            assert!(server.get("/f").body == bytes, "{length}");
        }
        ftp.expect("DELE f", 250);
        // A new upload from the beginning discards the stored part, even if it fails.
        broken(&mut ftp, "STOR f", &bytes);
        let Wire::Secure(mut stream) = ftp.begin("STOR f") else {
            panic!("not secure")
        };
        // The connection ends within the first record.
        stream.sock.write_all(&[23, 3, 3]).unwrap();
        stream.sock.shutdown(std::net::Shutdown::Write).unwrap();
        ftp.expect_reply(426);
        ftp.expect("SIZE f", 550);
        broken(&mut ftp, "STOR f", &bytes);
        ftp.upload("STOR f", b"whole");
        assert_eq!(server.get("/f").text(), "whole");
        ftp.expect("DELE f", 250);
    }
    assert_eq!(server.tree(), ["/"]);
    server.empty_bin();
    poll(|| blobs(server.data()).is_empty());
}

#[test]
fn a_broken_replacement_is_not_resumed_behind_the_old_bytes() {
    let server = server();
    server.put("/export", b"monday");
    let mut ftp = login(&server);
    broken(&mut ftp, "STOR export", b"tue");
    for (offset, command) in [(6, "STOR export"), (2, "STOR export"), (0, "APPE export")] {
        ftp.expect(&format!("REST {offset}"), 350);
        ftp.passive();
        assert!(ftp.expect(command, 550).contains("upload the whole file again"));
    }
    for command in ["MFMT", "MDTM"] {
        ftp.expect(&format!("{command} 20270105000000 export"), 550);
    }
    ftp.upload("STOR export", b"tuesday");
    ftp.expect("MFMT 20270105000000 export", 213);
    // Without a data connection, the client has replaced nothing.
    ftp.expect("STOR export", 425);
    ftp.upload("APPE export", b"!");
    assert_eq!(server.get("/export").text(), "tuesday!");
}

#[test]
fn an_upload_that_breaks_after_its_file_was_sent_again_leaves_no_part() {
    let server = server();
    let [mut old, mut new] = [(); 2].map(|()| login(&server));
    let Wire::Secure(mut stream) = old.begin("STOR pay") else {
        panic!("not secure")
    };
    stream.write_all(b"mon").unwrap();
    stream.flush().unwrap();
    new.upload("STOR pay", b"monday");
    new.expect("DELE pay", 250);
    stream.sock.shutdown(std::net::Shutdown::Write).unwrap();
    old.expect_reply(426);
    new.expect("SIZE pay", 550);
}

#[test]
#[ignore = "slow"]
fn what_is_kept_ends_when_there_is_a_file() {
    let server = server();
    let mut ftp = login(&server);
    let bytes = random_bytes(600_000, 3);
    ftp.expect("MKD d", 257);
    let ends: [&dyn Fn(&mut Ftp); 5] = [
        &|_| {
            server.put("/other", b"moved");
            let moves = json!({"Movelist": [{"from": "/other", "to": "/d/f"}]});
            drop(server.call("/api/move", moves));
        },
        &|_| server.put("/d/f", b"by rest"),
        &|ftp| ftp.upload("STOR d/f", b"again"),
        &|ftp| drop(ftp.expect("DELE d/f", 250)),
        &|_| drop(server.call("/api/delete", json!({"Filelist": ["/d"]}))),
    ];
    for end in ends {
        if !server.tree().contains(&"/d".to_owned()) {
            ftp.expect("MKD d", 257);
        }
        server.call("/api/delete", json!({"Filelist": ["/d/f"]}));
        broken(&mut ftp, "STOR d/f", &bytes);
        assert_eq!(size(&mut ftp, "d/f"), bytes.len());
        end(&mut ftp);
        let (code, text) = ftp.ask("SIZE d/f");
        assert!(code == 550 || text.trim_end().len() < 8, "{text}");
        poll(|| blobs(server.data()).is_empty());
    }
    // A resumed upload is rejected if another client has published the file in the meantime. Nothing of it is
    // kept.
    ftp.expect("MKD d", 257);
    broken(&mut ftp, "STOR d/f", &bytes[..1000]);
    ftp.expect("REST 1000", 350);
    let mut data = ftp.begin("STOR d/f");
    data.write_all(b"more").unwrap();
    server.put("/d/f", b"by rest");
    data.end();
    ftp.expect_reply(550);
    assert_eq!(server.get("/d/f").text(), "by rest");
    assert_eq!(size(&mut ftp, "d/f"), 7);
    // The account can delete its resumable upload with DELE.
    broken(&mut ftp, "STOR d/new", &bytes);
    ftp.expect("DELE d/new", 250);
    ftp.expect("SIZE d/new", 550);
    ftp.expect("DELE d/new", 550);
    poll(|| blobs(server.data()).is_empty());
}

#[test]
#[ignore = "slow"]
fn what_is_kept_outlives_a_restart_and_ends_in_time_and_with_its_account() {
    let mut server = server();
    let bytes = random_bytes(400_000, 4);
    let mut ftp = login(&server);
    broken(&mut ftp, "STOR large", &bytes);
    broken(&mut ftp, "STOR small", &bytes[..5000]);
    server.kill_and_restart();
    server.stop_and_restart();
    let mut ftp = login(&server);
    assert_eq!(
        (size(&mut ftp, "large"), size(&mut ftp, "small")),
        (400_000, 5000)
    );
    ftp.upload("APPE small", b"!");
    ftp.upload("APPE large", b"!");
    for (name, length) in [("large", 400_000), ("small", 5000)] {
        assert!(server.get(&format!("/{name}")).body == [&bytes[..length], b"!"].concat());
    }
    ftp.expect("DELE large", 250);
    server.empty_bin();
    // The account is deleted.
    let id = account(&server, "bert", "/not/yet/there", "RW");
    let mut bert = login_as(&server, "bert");
    broken(&mut bert, "STOR f", &bytes);
    assert_eq!(size(&mut bert, "f"), 400_000);
    server.delete_account(id);
    poll(|| blobs(server.data()).is_empty());
    // The retention time has passed.
    broken(&mut ftp, "STOR f", &bytes);
    drop(ftp);
    server.set("keep_partial_s", "1");
    server.stop_and_restart();
    let mut ftp = login(&server);
    poll_eq!(ftp.ask("SIZE f").0, 550);
    poll(|| blobs(server.data()).is_empty());
}

#[test]
#[ignore = "slow"]
fn nothing_is_kept_where_the_operator_says_so_nor_of_unique_names() {
    let none = server_with(&[("keep_partial_s", "0")]);
    let mut ftp = login(&none);
    broken(&mut ftp, "STOR f", &random_bytes(600_000, 5));
    ftp.expect("SIZE f", 550);
    poll(|| blobs(none.data()).is_empty());
    let server = server();
    let mut ftp = login(&server);
    let stream = ftp.passive();
    let intro = ftp.expect("STOU", 150);
    let name = intro.trim_end().strip_prefix("150 FILE: ").unwrap().to_owned();
    let Wire::Secure(mut stream) = ftp.wire(stream) else {
        panic!("not secure")
    };
    stream.write_all(&random_bytes(600_000, 5)).unwrap();
    stream.sock.shutdown(std::net::Shutdown::Both).unwrap();
    ftp.expect_reply(426);
    ftp.expect(&format!("SIZE {name}"), 550);
    poll(|| blobs(server.data()).is_empty());
}

#[test]
fn a_lost_control_connection_and_abor_leave_what_has_arrived() {
    let server = server();
    let bytes = random_bytes(200_000, 6);
    let mut ftp = Ftp::login(&server);
    let mut data = ftp.begin("STOR lost");
    data.write_all(&bytes).unwrap();
    drop(ftp);
    let mut ftp = Ftp::login(&server);
    poll_eq!(ftp.ask("SIZE lost").0, 213);
    let arrived = size(&mut ftp, "lost");
    ftp.expect(&format!("REST {arrived}"), 350);
    ftp.upload("STOR lost", &bytes[arrived..]);
    assert!(server.get("/lost").body == bytes);
    // ABOR on a connection without TLS.
    let mut data = ftp.begin("STOR aborted");
    data.write_all(&bytes).unwrap();
    ftp.send(b"ABOR\r\n");
    ftp.expect_reply(426);
    ftp.expect_reply(226);
    if let (213, text) = ftp.ask("SIZE aborted") {
        let arrived: usize = text.trim_end()[4..].parse().unwrap();
        ftp.upload("APPE aborted", &bytes[arrived..]);
        assert!(server.get("/aborted").body == bytes);
    }
}

#[test]
#[ignore = "needs curl, lftp"]
fn clients_go_on_with_what_they_had_sent() {
    let server = server();
    let files = directory(&server, "files");
    let bytes = random_bytes(500_000, 7);
    let up = files.join("up");
    std::fs::write(&up, &bytes).unwrap();
    let port = server.port_of("ftp");
    let mut curl = Command::new("curl");
    curl.args(["-sS", "-u", &format!("{NAME}:{PASSWORD}"), "-C", "-", "-T"]);
    curl.arg(&up).arg(format!("ftp://127.0.0.1:{port}/up"));
    let mut lftp = Command::new("lftp");
    let script = format!(
        "set cmd:fail-exit yes; set ftp:ssl-allow no; set net:max-retries 2; \
         open -u {NAME},'{PASSWORD}' ftp://127.0.0.1:{port}; put -c {} -o up; bye",
        up.display()
    );
    lftp.args(["--norc", "-c", &script]);
    // lftp begins anew when the node refuses to continue a file whose replacement broke.
    server.put("/up", &random_bytes(100_000, 8));
    broken(&mut login(&server), "STOR up", &bytes[..200_000]);
    assert!(!run(&mut curl).status.success());
    assert_success(&run(&mut lftp));
    assert!(server.get("/up").body == bytes);
    server.call("/api/delete", json!({"Filelist": ["/up"]}));
    for mut client in [curl, lftp] {
        broken(&mut login(&server), "STOR up", &bytes[..200_000]);
        let output = run(&mut client);
        assert_success(&output);
        assert!(server.get("/up").body == bytes);
        // Only the missing part was transferred.
        let is_rest = |line: &str| line.contains("operation=\"upload\"") && line.contains("bytes=300000 ");
        poll(|| server.log().lines().any(is_rest));
        server.call("/api/delete", json!({"Filelist": ["/up"]}));
    }
}
