//! Tests of the log target `transfer`.

use filegrid_harness::ftp::{Ftp, server_with};
use filegrid_harness::poll;

/// Makes some transfers, and returns the lines of a target without their times.
fn lines_of(settings: &[(&str, &str)], target: &str) -> Vec<String> {
    let mut server = server_with(settings);
    let mut ftp = Ftp::login(&server);
    ftp.upload("STOR a", b"12345");
    ftp.download("RETR /a");
    ftp.listing("NLST");
    ftp.expect("RETR missing", 550);
    ftp.expect("QUIT", 221);
    poll(|| ftp.is_closed());
    server.stop_in_order();
    let (log, target) = (server.log(), format!(" INFO {target}: "));
    let lines = log.lines().filter_map(|line| Some(line.split_once(&target)?.1));
    let fields = lines.map(|line| line.split(' ').filter(|field| !field.starts_with("ms=")));
    fields
        .map(|fields| fields.collect::<Vec<_>>().join(" "))
        .collect()
}

#[test]
fn each_transfer_has_a_line() {
    let lines = lines_of(&[], "transfer");
    let ends = [
        r#" verb="STOR" path="a" bytes=5 done="whole""#,
        r#" verb="RETR" path="/a" bytes=5 done="whole""#,
        r#" verb="NLST" path="" bytes=3 done="whole""#,
    ];
    assert_eq!(lines.len(), ends.len(), "{lines:?}");
    for (line, end) in lines.iter().zip(ends) {
        assert!(
            line.starts_with(r#"protocol="FTP" peer=127.0.0.1 user=""#),
            "{line}"
        );
        assert!(line.ends_with(end), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn the_filter_selects_the_lines() {
    for (filter, count) in [
        ("info,transfer=off", 0),
        ("info,access=off", 0),
        ("warn,transfer=info", 3),
    ] {
        assert_eq!(lines_of(&[("log", filter)], "transfer").len(), count, "{filter}");
    }
    let access = lines_of(&[("log", "info,transfer=off")], "access");
    assert!(access.iter().any(|line| line.contains(r#"operation="upload""#)));
}
