//! Tests of `scan`, with ClamAV and with a daemon that fails.

use std::process::{Child, Stdio};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UnixStream};

use super::*;
use crate::ScannerAddress;

const MARK: &[u8] = b"harmless mark of a test of filegrid";

/// ClamAV's daemon with one signature, for [`MARK`].
struct Clamd {
    directory: TempDir,
    process: Child,
}

impl Clamd {
    async fn start(settings: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path().display();
        std::fs::write(
            format!("{at}/own.ndb"),
            format!("Test.Mark:0:*:{}\n", hex::encode(MARK)),
        )
        .unwrap();
        let places = format!("LocalSocket {at}/socket\nDatabaseDirectory {at}\nTemporaryDirectory {at}\n");
        std::fs::write(
            format!("{at}/clamd.conf"),
            format!("Foreground yes\n{places}{settings}"),
        )
        .unwrap();
        let mut command = Command::new("clamd");
        command
            .arg(format!("--config-file={at}/clamd.conf"))
            .stdout(Stdio::null());
        let mut clamd = Self {
            process: command.spawn().unwrap(),
            directory,
        };
        while UnixStream::connect(clamd.directory.path().join("socket"))
            .await
            .is_err()
        {
            assert_eq!(clamd.process.try_wait().unwrap(), None);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        clamd
    }

    fn site(&self) -> Site {
        site_with(&format!("clamd://{}/socket", self.directory.path().display()))
    }
}

impl Drop for Clamd {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}

fn site_with(url: &str) -> Site {
    Site::with(|options| options.scanner = ScannerAddress::parse(url).unwrap())
}

async fn scan(site: &Site, content: &[u8]) -> Result<Files, StepError> {
    site.run(&json!({"kind": "scan"}), &[("clean", b"1"), ("a", content)])
        .await
}

#[test]
fn addresses_are_parsed() {
    let tcp = |host: &str, port| Ok(Some(ScannerAddress::Tcp(host.to_owned(), port)));
    assert_eq!(ScannerAddress::parse("clamd://scanner"), tcp("scanner", 3310));
    assert_eq!(ScannerAddress::parse("clamd://[::1]:7/"), tcp("[::1]", 7));
    assert_eq!(
        ScannerAddress::parse("clamd:///run/c"),
        Ok(Some(ScannerAddress::Unix("/run/c".into())))
    );
    for wrong in [
        "scanner:3310",
        "icap://a",
        "clamd://",
        "clamd://:7",
        "clamd://a:x",
        "clamd://u@a",
        "clamd://a/b",
    ] {
        assert!(ScannerAddress::parse(wrong).is_err(), "{wrong}");
    }
}

#[tokio::test]
#[ignore = "needs clamd, gzip"]
async fn clamav_passes_only_clean_files() {
    let clamd = Clamd::start("AlertExceedsMax yes\nMaxFileSize 2500K\n").await;
    let (site, large) = (clamd.site(), sample(2 << 20));
    for content in [&[][..], &large] {
        assert!(scan(&site, content).await.unwrap() == files(&[("clean", b"1"), ("a", content)]));
    }
    let packed = site.shell(&format!("yes '{}' | head | gzip", str::from_utf8(MARK).unwrap()));
    for infected in [[&large[..(1 << 20) - 9], MARK].concat(), packed] {
        assert_fails(
            scan(&site, &infected).await,
            true,
            "\"a\": the scanner has found Test.Mark",
        );
    }
    assert_fails(
        scan(&site, &sample(3 << 20)).await,
        true,
        "skipped content (Heuristics.Limits.Exceeded",
    );
    assert_fails(scan(&site, &sample((3 << 20) + 1)).await, true, "scanner_max_mib");
    drop(clamd);
    assert_fails(scan(&site, b"2").await, false, "does not reply");
}

/// With a larger `MaxScanSize`, ClamAV cuts such an entry off, and calls the archive clean.
#[tokio::test]
#[ignore = "needs clamd, zip"]
async fn a_large_entry_of_an_archive_fails_with_the_settings_of_the_manual() {
    let clamd = Clamd::start("AlertExceedsMax yes\nMaxFileSize 2M\nMaxScanSize 2M\n").await;
    let site = clamd.site();
    let archive = site.shell("yes | head -c 3000000 > a; zip -q a.zip a; cat a.zip");
    assert_fails(scan(&site, &archive).await, true, "skipped content");
}

#[tokio::test]
#[ignore = "needs clamd"]
async fn jobs_wait_while_clamav_has_wrong_settings() {
    let lenient = Clamd::start("").await;
    assert_fails(
        scan(&lenient.site(), b"2").await,
        false,
        "must set AlertExceedsMax",
    );
    let short = Clamd::start("AlertExceedsMax yes\nStreamMaxLength 1M\nMaxRecursion 100\n").await;
    assert_eq!(scan(&short.site(), b"2").await.unwrap().len(), 2);
    assert_fails(
        scan(&short.site(), &sample(3 << 20)).await,
        false,
        "StreamMaxLength",
    );
}

#[tokio::test]
async fn only_a_complete_ok_passes_a_file() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let site = site_with(&format!("clamd://{}", listener.local_addr().unwrap()));
    for reply in [
        "",
        "stream: OK",
        "OK\0",
        "stream: Can't allocate memory ERROR\0",
        "stream: OK\0",
    ] {
        let serve = async {
            for reply in ["stream: Heuristics.Limits.Exceeded.MaxRecursion FOUND\0", reply] {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_exact(&mut [0; 10]).await.unwrap();
                while let length @ 1.. = stream.read_u32().await.unwrap() {
                    stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
                }
                stream.write_all(reply.as_bytes()).await.unwrap();
            }
        };
        let settings = json!({"kind": "scan"});
        let (result, ()) = tokio::join!(site.run(&settings, &[("a", b"1")]), serve);
        match reply {
            "stream: OK\0" => assert_eq!(result.unwrap(), files(&[("a", b"1")])),
            _ => assert_fails(result, false, "the operator must check it"),
        }
    }
    assert_fails(scan(&Site::new(), b"1").await, false, "no scanner");
}
