//! Ways of FTP, and its transfers with TLS.

use std::io::{self, Read, Write as _};

use filegrid_harness::ftp::Ftp;
use filegrid_harness::wire::Wire;

use super::{CLOSED, Client};
use crate::matrix::way::Condition::{Absent, SameVersion};
use crate::matrix::way::{Download, Fixture, Job, Login, Outcome, Upload, Verb, Way};

pub(crate) const STOR: Way = Way::upload(Login::Ftp, store)
    .only_if(&[SameVersion])
    .covers(&["FTP STOR", "FTP REST"]);

pub(crate) const STOR_TLS: Way = Way::upload(Login::Ftps, store).only_if(&[SameVersion]);

fn store(client: Client, job: &Job) -> Outcome<Box<dyn Upload>> {
    let mut ftp = client.ftp();
    if job.condition == Some(SameVersion) {
        // The upload keeps the first byte of the file, so it builds on this version.
        command(&mut ftp, "REST 1")?;
    }
    upload(ftp, "STOR", job)
}

pub(crate) const APPE: Way = Way::upload(Login::Ftp, |client, job| upload(client.ftp(), "APPE", job))
    .only_if(&[SameVersion])
    .covers(&["FTP APPE"]);

pub(crate) const STOU: Way = Way::upload(Login::Ftp, |client, job| upload(client.ftp(), "STOU", job))
    .only_if(&[Absent])
    .covers(&["FTP STOU"]);

fn upload(ftp: Ftp, verb: &str, job: &Job) -> Outcome<Box<dyn Upload>> {
    Ok(Box::new(DataTransfer::begin(
        ftp,
        &format!("{verb} {}", job.path),
    )?))
}

pub(crate) const RETR: Way = Way::download(Login::Ftp, retrieve).covers(&["FTP RETR"]);

pub(crate) const RETR_TLS: Way = Way::download(Login::Ftps, retrieve);

fn retrieve(client: Client, job: &Job) -> Outcome<Download> {
    Ok(Box::new(DataTransfer::begin(
        client.ftp(),
        &format!("RETR {}", job.path),
    )?))
}

pub(crate) const LIST: Way = Way::request(Verb::List, Login::Ftp, list).covers(&[
    "FTP LIST", "FTP NLST", "FTP MLSD", "FTP STAT", "FTP CWD", "FTP XCWD", "FTP CDUP", "FTP XCUP",
]);

fn list(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let mut ftp = client.ftp();
    command(&mut ftp, &format!("CWD {}", job.parent()))?;
    let mut shown = command(&mut ftp, "STAT .")?;
    for verb in ["LIST", "NLST", "MLSD"] {
        let mut transfer = DataTransfer::begin(ftp, verb)?;
        transfer
            .read_to_end(&mut shown)
            .map_err(|error| error.to_string())?;
        ftp = transfer.control;
    }
    Ok(shown)
}

/// Commands that return facts about a file. The way is open if one of them replies.
pub(crate) const FACTS: Way = Way::request(Verb::Stat, Login::Ftp, facts).covers(&[
    "FTP SIZE",
    "FTP MDTM",
    "FTP MLST",
    "FTP HASH",
    "FTP XCRC",
    "FTP XSHA256",
    "FTP SITE",
]);

fn facts(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let mut ftp = client.ftp();
    let verbs = [
        "SIZE",
        "MDTM",
        "MLST",
        "HASH",
        "XCRC",
        "XSHA256",
        "SITE CHMOD 644",
    ];
    super::any_of(verbs.map(|verb| command(&mut ftp, &format!("{verb} {}", job.path))))
}

pub(crate) const MFMT: Way = Way::request(Verb::SetTime, Login::Ftp, |client, job| {
    on_path(client, "MFMT 20041109113320", job)
})
.covers(&["FTP MFMT"]);

pub(crate) const MKD: Way = Way::request(Verb::MakeDir, Login::Ftp, |client, job| {
    on_path(client, "MKD", job)
})
.only_if(&[Absent])
.covers(&["FTP MKD", "FTP XMKD"]);

pub(crate) const RENAME: Way = Way::request(Verb::Move, Login::Ftp, |client, job| {
    let mut ftp = client.ftp();
    command(&mut ftp, &format!("RNFR {}", job.source))?;
    command(&mut ftp, &format!("RNTO {}", job.path))
})
.covers(&["FTP RNFR", "FTP RNTO"]);

pub(crate) const DELE: Way = Way::request(Verb::Delete, Login::Ftp, |client, job| {
    on_path(client, "DELE", job)
})
.covers(&["FTP DELE"]);

pub(crate) const RMD: Way = Way::request(Verb::Delete, Login::Ftp, |client, job| {
    on_path(client, "RMD", job)
})
.on(Fixture::Directory)
.covers(&["FTP RMD", "FTP XRMD"]);

fn on_path(client: Client, verb: &str, job: &Job) -> Outcome<Vec<u8>> {
    command(&mut client.ftp(), &format!("{verb} {}", job.path))
}

fn command(ftp: &mut Ftp, line: &str) -> Outcome<Vec<u8>> {
    ftp.send(format!("{line}\r\n").as_bytes());
    reply(ftp)
}

fn reply(ftp: &mut Ftp) -> Outcome<Vec<u8>> {
    match ftp.reply() {
        (0, _) => Err(CLOSED.to_owned()),
        (400.., text) => Err(text),
        (_, text) => Ok(text.into_bytes()),
    }
}

/// Running transfer.
///
/// The control connection closes first: only so does plain FTP show that a client has broken off.
struct DataTransfer {
    control: Ftp,
    data: Wire,
}

impl DataTransfer {
    fn begin(mut control: Ftp, line: &str) -> Outcome<Self> {
        // The harness asserts that EPSV succeeds, which it does unless the session has ended.
        command(&mut control, "TYPE I")?;
        let stream = control.passive();
        command(&mut control, line)?;
        let data = control.wire(stream);
        Ok(Self { control, data })
    }
}

impl Upload for DataTransfer {
    fn send(&mut self, bytes: &[u8]) -> Outcome {
        if self
            .data
            .write_all(bytes)
            .and_then(|()| self.data.flush())
            .is_ok()
        {
            return Ok(());
        }
        Err(reply(&mut self.control).unwrap_err())
    }

    fn finish(mut self: Box<Self>) -> Outcome {
        self.data.end();
        reply(&mut self.control).map(drop)
    }
}

impl Read for DataTransfer {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self.data.read(out)? {
            0 => {
                self.data = Wire::None;
                reply(&mut self.control).map(|_| 0).map_err(io::Error::other)
            }
            read => Ok(read),
        }
    }
}
