//! Attacks of one association that use up shared resources.

use std::io::{Read as _, Write as _};
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use loadtest::clock;
use serde_json::json;

use super::pause;
use super::wire::{CountingStream, TargetNode};

/// Attack by clients of another association.
pub(super) struct Attack {
    pub(super) title: &'static str,
    /// Creates the accounts and files that the attack needs.
    pub(super) prepare: fn(&Arc<TargetNode>) -> Result<(), String>,
    threads: usize,
    /// Runs the attack in one thread, with its number. It is called again after each return.
    act: fn(&Arc<TargetNode>, usize) -> std::io::Result<()>,
}

/// Number of files in the directory that is listed.
const LISTED: usize = 100_000;
/// Number of connections that each thread keeps open.
const HELD: usize = 250;
/// Pause after a rejected attempt.
const REFUSED: Duration = Duration::from_millis(10);
/// Size of the files that a well-behaved neighbour transfers, and the number of its clients.
const FILE_BYTES: usize = 64 << 10;
const CLIENTS: usize = 8;

pub(super) const ALL: [Attack; 11] = [
    Attack {
        title: "8 sessions of FTP list 100,000 files by a pattern that fits none",
        prepare: |site| {
            site.account("list", "RO");
            fill(site)
        },
        threads: 8,
        act: |site, number| {
            let mut ftp = site.ftp(number, "list")?;
            while !site.is_stopped() {
                let mut data = ftp.data()?;
                ftp.command(&format!("LIST /big/*{}b", "a".repeat(115)))?;
                std::io::copy(&mut data, &mut std::io::sink())?;
                ftp.reply()?;
            }
            Ok(())
        },
    },
    Attack {
        title: "8 clients delete 10,000 paths at a time that do not exist",
        prepare: |_| Ok(()),
        threads: 8,
        act: |site, _| {
            let paths: Vec<_> = (0..10_000).map(|number| format!("/no/{number}")).collect();
            let asked = site.ask("/api/delete", &json!({"Filelist": paths}));
            asked.map(drop).map_err(std::io::Error::other)
        },
    },
    Attack {
        title: "100 clients log in by FTP to 20 accounts, again and again",
        prepare: |site| {
            (0..20).for_each(|number| site.account(&format!("u{number}"), "RW"));
            Ok(())
        },
        threads: 100,
        act: |site, number| site.ftp(number % 8, &format!("u{}", number % 20)).map(drop),
    },
    Attack {
        title: "16 clients log in by REST with keys that do not exist",
        prepare: |_| Ok(()),
        threads: 16,
        act: |site, number| {
            let keys = json!({"AssociationKey": "x", "AccessKey": "AK_x", "SecretKey": "sk_x"}).to_string();
            let mut wire = site.http(number % 8)?;
            let head = site.head("/apiaccess/auth", "application/json", keys.len());
            wire.write_all(format!("{head}{keys}").as_bytes())?;
            wire.read(&mut [0; 1000]).map(drop)
        },
    },
    Attack {
        title: "1,000 connections to the port of SFTP that send nothing",
        prepare: |_| Ok(()),
        threads: 4,
        act: |site, number| hold(site, |at| site.sftp((number * HELD + at) / 16), b""),
    },
    Attack {
        title: "1,000 requests with 4 MB of JSON that do not end",
        prepare: |_| Ok(()),
        threads: 4,
        act: |site, number| {
            let head = site.head("/api/list/files", "application/json", 4 << 20);
            let body = format!("{head}{{\"Params\":\"{}", "a".repeat(1 << 20));
            hold(site, |at| site.http((number * HELD + at) / 16), body.as_bytes())
        },
    },
    Attack {
        title: "1,000 uploads of small files that do not end",
        prepare: |_| Ok(()),
        threads: 4,
        act: |site, number| {
            let head = site.head("/api/upload", "multipart/form-data; boundary=b0", 4 << 20);
            let part = |name| {
                let bytes = "a".repeat(125_000);
                format!(
                    "--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"{name}\"\r\n\r\n{bytes}\r\n"
                )
            };
            let body = head + &part(1) + &part(2) + &part(3);
            hold(site, |at| site.http((number * HELD + at) / 16), body.as_bytes())
        },
    },
    Attack {
        title: "8 sessions of FTP break off uploads, again and again",
        prepare: |site| {
            site.account("break", "RW");
            Ok(())
        },
        threads: 8,
        act: |site, number| {
            let mut ftp = site.ftp(number, "break")?;
            for file in 0.. {
                let mut data = ftp.data()?;
                ftp.command(&format!("STOR {number}-{}", file % 1000))?;
                data.write_all(&[0; 10_000])?;
                rustix::net::sockopt::set_socket_linger(&data.stream, Some(Duration::ZERO))?;
                drop(data);
                ftp.reply()?;
                if site.is_stopped() {
                    break;
                }
            }
            Ok(())
        },
    },
    Attack {
        title: "4 clients send forms with 10,000 files, each in 200 folders of its own",
        prepare: |_| Ok(()),
        threads: 4,
        act: |site, number| {
            let folders = "a/".repeat(199);
            send_empty_files(site, number, (0..10_000).map(|file| format!("{file}/{folders}x"))).map(drop)
        },
    },
    Attack {
        title: "4 clients preview a retention rule below 20 others with long patterns",
        prepare: prepare_preview,
        threads: 4,
        act: |site, number| {
            let rule = site.rule.get().map_or("", String::as_str);
            let mut wire = site.http(number)?;
            wire.write_all(
                site.head(&format!("/retention/{rule}/preview"), "application/json", 0)
                    .as_bytes(),
            )?;
            read_response(site, &mut wire).map(drop)
        },
    },
    Attack {
        title: "4 clients copy 100,000 files, and delete the copies",
        prepare: fill,
        threads: 4,
        act: |site, number| {
            let to = format!("/copy{number}");
            let copies = json!({"Copylist": [{"from": "/big", "to": to}]}).to_string();
            let mut wire = site.http(number)?;
            let head = site.head("/api/copy", "application/json", copies.len());
            wire.write_all(format!("{head}{copies}").as_bytes())?;
            read_response(site, &mut wire)?;
            site.ask("/api/delete", &json!({"Filelist": [to]}))
                .map(drop)
                .map_err(std::io::Error::other)
        },
    },
];

/// Starts the threads of an attack.
pub(super) fn start(attack: &Attack, site: &Arc<TargetNode>) -> Vec<JoinHandle<()>> {
    let thread = |number| {
        let (site, act) = (Arc::clone(site), attack.act);
        std::thread::spawn(move || {
            set_idle_priority();
            while !site.is_stopped() {
                if act(&site, number).is_err() {
                    pause(REFUSED);
                }
            }
        })
    };
    (0..attack.threads).map(thread).collect()
}

/// Gives this thread the idle scheduling policy.
///
/// The load of the neighbours' clients must not slow down the measured client.
fn set_idle_priority() {
    let thread = rustix::thread::gettid().as_raw_pid().to_string();
    let _ = Command::new("chrt")
        .args(["--idle", "--pid", "0", &thread])
        .status();
}

/// Starts a well-behaved neighbour, whose clients transfer `bytes` within `time`.
pub(super) fn start_normal_load(site: &Arc<TargetNode>, bytes: u64, time: Duration) -> Vec<JoinHandle<()>> {
    let begun = clock::now();
    let client = |number| {
        let site = Arc::clone(site);
        std::thread::spawn(move || {
            set_idle_priority();
            let mut wire = None;
            while !site.is_stopped() {
                #[allow(clippy::cast_precision_loss, reason = "an approximate rate is enough")]
                let is_due = (site.bytes() as f64) / (bytes as f64)
                    < begun.elapsed().as_secs_f64() / time.as_secs_f64();
                let done = match wire.take() {
                    open if !is_due => {
                        wire = open;
                        Err(std::io::ErrorKind::WouldBlock.into())
                    }
                    Some(open) => Ok(open),
                    None => site.http(number),
                };
                match done.and_then(|open| exchange(&site, open, number)) {
                    Ok(open) => wire = Some(open),
                    Err(_) => pause(Duration::from_millis(1)),
                }
            }
        })
    };
    (0..CLIENTS).map(client).collect()
}

/// Uploads a file and downloads it.
fn exchange(
    site: &Arc<TargetNode>,
    mut wire: CountingStream,
    number: usize,
) -> std::io::Result<CountingStream> {
    let part =
        format!("--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"good{number}\"\r\n\r\n");
    let body = format!("{part}{}\r\n--b0--\r\n", "a".repeat(FILE_BYTES));
    let head = site.head("/api/upload", "multipart/form-data; boundary=b0", body.len());
    wire.write_all(format!("{head}{body}").as_bytes())?;
    if wire.read(&mut [0; 4096])? == 0 {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    let head = site.head(
        &format!("/api/download/single?path=/good{number}"),
        "text/plain",
        0,
    );
    wire.write_all(head.replacen("POST", "GET", 1).as_bytes())?;
    let mut buffer = vec![0; FILE_BYTES];
    // The first read returns the response head and the first bytes of the file.
    let first = wire.read(&mut buffer)?;
    let end = buffer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let mut left = FILE_BYTES.saturating_sub(first.saturating_sub(end.map_or(0, |at| at + 4)));
    while left > 0 {
        match wire.read(&mut buffer)? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            count => left = left.saturating_sub(count),
        }
    }
    Ok(wire)
}

/// Keeps many connections open after sending `bytes` on each, and replaces closed ones.
fn hold(
    site: &TargetNode,
    connect: impl Fn(usize) -> std::io::Result<CountingStream>,
    bytes: &[u8],
) -> std::io::Result<()> {
    let mut held: Vec<Option<CountingStream>> = (0..HELD).map(|_| None).collect();
    while !site.is_stopped() {
        for (at, wire) in held.iter_mut().enumerate() {
            if site.is_stopped() {
                return Ok(());
            }
            match wire {
                Some(open) => {
                    open.stream.set_nonblocking(true)?;
                    let is_open = matches!(
                        open.read(&mut [0; 1000]),
                        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock
                    );
                    if !is_open {
                        *wire = None;
                    }
                }
                None => {
                    let mut fresh = connect(at)?;
                    // The node may reject the request before it is complete.
                    let _ = fresh.write_all(bytes);
                    *wire = Some(fresh);
                }
            }
        }
        pause(Duration::from_millis(250));
    }
    Ok(())
}

/// Creates the directory that is listed or copied.
fn fill(site: &Arc<TargetNode>) -> Result<(), String> {
    const PER_REQUEST: usize = 8000;
    let name = |number| format!("big/{}{number:06}{}", "a".repeat(10), "a".repeat(224));
    let mut firsts = (0..LISTED).step_by(PER_REQUEST);
    firsts.try_for_each(|first| create_files(site, (first..(first + PER_REQUEST).min(LISTED)).map(name)))
}

/// Creates files with long paths, rules that keep none of them, and the rule that is previewed.
fn prepare_preview(site: &Arc<TargetNode>) -> Result<(), String> {
    let directory = format!("{}/", "ab".repeat(120)).repeat(4);
    let letters = |number: u32| {
        format!("{:032b}", number.wrapping_mul(2_654_435_761))
            .replace('0', "a")
            .replace('1', "b")
    };
    create_files(
        site,
        (0..3000).map(|number| format!("{directory}{}", letters(number).repeat(7))),
    )?;
    for number in 0..20 {
        let pattern = format!("{}{}c{number}", "*a".repeat(100), "?".repeat(100));
        site.ask(
            "/retention",
            &json!({"path": "/", "action": "keep", "match": pattern}),
        )?;
    }
    let rule = json!({"path": "/", "action": "delete", "olderThanDays": 0, "enabled": false});
    let id = site
        .ask("/retention", &rule)?
        .get("id")
        .and_then(|id| id.as_str().map(str::to_owned));
    site.rule.get_or_init(|| id.unwrap_or_default());
    Ok(())
}

fn create_files(site: &Arc<TargetNode>, paths: impl Iterator<Item = String>) -> Result<(), String> {
    match send_empty_files(site, 0, paths) {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(()),
        failed => Err(format!("cannot create the files of the attack: {failed:?}")),
    }
}

/// Sends a form with empty files, and returns the beginning of the response.
fn send_empty_files(
    site: &Arc<TargetNode>,
    network: usize,
    paths: impl Iterator<Item = String>,
) -> std::io::Result<String> {
    let part =
        |path| format!("--b0\r\nContent-Disposition: form-data; name=\"f\"; filename=\"{path}\"\r\n\r\n\r\n");
    let body = paths.map(part).collect::<String>() + "--b0--\r\n";
    let mut wire = site.http(network)?;
    let head = site.head("/api/upload", "multipart/form-data; boundary=b0", body.len());
    wire.write_all(format!("{head}{body}").as_bytes())?;
    read_response(site, &mut wire)
}

/// Waits for a response until the attack ends, and returns its beginning.
fn read_response(site: &TargetNode, wire: &mut CountingStream) -> std::io::Result<String> {
    let mut response = [0; 4096];
    loop {
        match wire.read(&mut response) {
            Ok(count) => {
                return Ok(String::from_utf8_lossy(response.get(..count).unwrap_or_default()).into_owned());
            }
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock && !site.is_stopped() => {}
            Err(error) => return Err(error),
        }
    }
}
