//! Ways of WebDAV, with the password of an account.

use std::time::{Duration, UNIX_EPOCH};

use percent_encoding::percent_decode;

use super::Client;
use super::http::{Field, Http, encode};
use crate::matrix::way::Condition::{Absent, SameTime, SameVersion};
use crate::matrix::way::Login::Basic;
use crate::matrix::way::{Job, NEW_TIME_S, OLD_TIME_S, Outcome, Verb, Way};

pub(crate) const PUT: Way = Way::upload(Basic, |client, job| {
    let time = NEW_TIME_S.to_string();
    conditional(client, job).put(&url(&job.path), &[("X-OC-Mtime", &time)], job)
})
.only_if(&[Absent, SameVersion, SameTime])
.covers(&["WebDAV PUT"]);

pub(crate) const GET: Way = Way::download(Basic, |client, job| client.http().download(&url(&job.path)))
    .covers(&["WebDAV GET", "WebDAV HEAD"]);

pub(crate) const PROPFIND: Way = Way::request(Verb::List, Basic, |client, job| {
    let body = r#"<propfind xmlns="DAV:"><allprop/></propfind>"#;
    send(&client.http(), "PROPFIND", job.parent(), &[("Depth", "1")], body)
})
.covers(&["WebDAV PROPFIND"]);

pub(crate) const PROPPATCH: Way = Way::request(Verb::SetTime, Basic, |client, job| {
    let time = format!("<prop><lastmodified>{NEW_TIME_S}</lastmodified></prop>");
    let body = format!(r#"<propertyupdate xmlns="DAV:"><set>{time}</set></propertyupdate>"#);
    send(&conditional(client, job), "PROPPATCH", &job.path, &[], &body)
})
.only_if(&[SameVersion, SameTime])
.covers(&["WebDAV PROPPATCH"]);

pub(crate) const MKCOL: Way = Way::request(Verb::MakeDir, Basic, |client, job| {
    send(&client.http(), "MKCOL", &job.path, &[], "")
})
.only_if(&[Absent])
.covers(&["WebDAV MKCOL"]);

/// Lock of a free name, which creates an empty file.
pub(crate) const LOCK: Way = Way::request(Verb::Touch, Basic, lock).covers(&["WebDAV LOCK", "WebDAV UNLOCK"]);

fn lock(client: Client, job: &Job) -> Outcome<Vec<u8>> {
    let body = r#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype></lockinfo>"#;
    let http = client.http();
    let locked = http.send("LOCK", &url(&job.path), &[], body.as_bytes())?;
    let token = locked.field("lock-token").unwrap();
    send(&http, "UNLOCK", &job.path, &[("Lock-Token", token)], "")
}

pub(crate) const COPY: Way = Way::request(Verb::Copy, Basic, |client, job| transfer(client, "COPY", job))
    .only_if(&[Absent, SameVersion, SameTime])
    .covers(&["WebDAV COPY"]);

pub(crate) const MOVE: Way = Way::request(Verb::Move, Basic, |client, job| transfer(client, "MOVE", job))
    .only_if(&[Absent, SameVersion, SameTime])
    .covers(&["WebDAV MOVE"]);

fn transfer(client: Client, method: &str, job: &Job) -> Outcome<Vec<u8>> {
    let http = match job.condition {
        Some(Absent) => client.http().with("Overwrite", "F"),
        _ => conditional(client, job),
    };
    send(
        &http,
        method,
        &job.source,
        &[("Destination", &url(&job.path))],
        "",
    )
}

pub(crate) const DELETE: Way = Way::request(Verb::Delete, Basic, |client, job| {
    send(&conditional(client, job), "DELETE", &job.path, &[], "")
})
.only_if(&[SameVersion, SameTime])
.covers(&["WebDAV DELETE"]);

/// Returns a client that sends the condition of a job.
fn conditional(client: Client, job: &Job) -> Http {
    let (http, old_time) = (client.http(), UNIX_EPOCH + Duration::from_secs(OLD_TIME_S.into()));
    match job.condition {
        Some(Absent) => http.with("If-None-Match", "*"),
        Some(SameVersion) => http.with("If-Match", &job.etag),
        Some(SameTime) => http.with("If-Unmodified-Since", &httpdate::fmt_http_date(old_time)),
        None => http,
    }
}

fn send(http: &Http, method: &str, path: &str, fields: &[Field], body: &str) -> Outcome<Vec<u8>> {
    let response = http.send(method, &url(path), fields, body.as_bytes())?;
    Ok(percent_decode(&response.body).collect())
}

fn url(path: &str) -> String {
    format!("/dav{}", encode(path))
}
