//! Changes of quotas while clients are connected.

use filegrid_harness::ftp::Ftp;
use filegrid_harness::limits::set_limits;
use filegrid_harness::sftp::{self, FAILURE, OK, PUT, Sftp};
use serde_json::json;

use crate::limits::quota::{server, upload};

/// Uploads a file by SFTP, and returns the status of the last request.
fn put(sftp: &mut Sftp, path: &str, bytes: &[u8]) -> u32 {
    match sftp.try_open(path, PUT) {
        Ok(file) => {
            let written = sftp.write(&file, 0, bytes);
            let closed = sftp.close(&file);
            if written == OK { closed } else { written }
        }
        Err(status) => status,
    }
}

#[test]
#[ignore = "slow"]
fn a_new_quota_applies_to_open_sessions() {
    let server = server(&json!({"maxBytes": 1000}));
    sftp::account(&server, "raw", "/", "RW");
    let (mut ftp, mut sftp) = (Ftp::login_as(&server, "raw"), Sftp::start_as(&server, "raw"));
    let bytes = vec![7; 1500];
    ftp.expect("ALLO 1500", 552);
    assert_eq!(put(&mut sftp, "/s", &bytes), FAILURE);
    set_limits(&server, None, &json!({"maxBytes": 3000}));
    ftp.expect("ALLO 1500", 200);
    ftp.upload("STOR f", &bytes);
    assert_eq!(put(&mut sftp, "/s", &bytes), OK);
    // Below the present usage, everything is allowed that stores nothing more.
    set_limits(&server, None, &json!({"maxBytes": 10}));
    assert_eq!(upload(&server, "x", b"1").status, 507);
    assert_eq!(upload(&server, "s", &bytes).status, 200);
    ftp.expect("RNFR f", 350);
    ftp.expect("RNTO g", 250);
    ftp.expect("DELE g", 250);
    set_limits(&server, None, &json!({"maxBytes": null, "maxFiles": 1}));
    assert_eq!(upload(&server, "x", b"1").status, 507);
    assert!(ftp.expect("MKD d", 552).contains("files and directories"));
    set_limits(&server, None, &json!({"maxFiles": null}));
    ftp.upload("STOR f", &bytes);
}

#[test]
fn an_account_has_a_quota_of_its_own() {
    let server = server(&json!({}));
    let id = sftp::account(&server, "raw", "/in", "RW");
    let mut ftp = Ftp::login_as(&server, "raw");
    set_limits(&server, Some(id), &json!({"maxBytes": 1000}));
    ftp.upload("STOR f", &[7; 600]);
    // What others have stored below the root of the account counts too, and they have no quota themselves.
    let meta = json!({"files": [{"field": "f", "path": "/in"}]});
    let stored = server.upload(&[("f", "g", &[7; 5000][..])], Some(meta));
    assert_eq!(stored.status, 200);
    assert!(ftp.expect("ALLO 9000", 552).contains("quota of the account"));
    // Makes the server forget the length.
    ftp.expect("CWD /", 250);
    let mut data = ftp.begin("STOR h");
    let _ = std::io::Write::write_all(&mut data, b"1");
    data.end();
    ftp.expect_reply(552);
    ftp.expect("DELE g", 250);
    ftp.upload("STOR h", &[7; 400]);
    set_limits(&server, Some(id), &json!({"maxBytes": null}));
    ftp.upload("STOR i", &[7; 5000]);
}
