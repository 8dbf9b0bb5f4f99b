//! Files that pass through all features that store or remove something, one after the other.
//!
//! A resumable upload, two flows with OpenPGP, a bucket mirror, a delivery, a copy, an archive, the bin, and both kinds
//! of links.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering};

use filegrid_harness::random_bytes;
use filegrid_test_s3::Store;
use serde_json::{Value, json};

use super::load::Customer;
use super::wait;
use crate::netns::site::curl;

const TUS: [&str; 2] = ["-H", "Tus-Resumable: 1.0.0"];

/// Client of one association, which repeats each request until some node has decided it.
pub(super) struct Journey<'a> {
    customer: &'a Customer,
    /// File with the body of an upload.
    scratch: PathBuf,
    host: AtomicU8,
    /// Document of the configuration, and the objects that it has created.
    document: String,
    created: Value,
}

fn content(round: u64) -> Vec<u8> {
    random_bytes(if round.is_multiple_of(8) { 600_000 } else { 5000 }, round)
}

/// Returns the part of a URL behind its host.
fn route_of(url: &Value) -> String {
    format!("/{}", url.as_str().unwrap().splitn(4, '/').last().unwrap())
}

impl<'a> Journey<'a> {
    pub(super) fn new(customer: &'a Customer, scratch: PathBuf, endpoint: &str) -> Self {
        let step = |from, kind, to| {
            json!({
                "from": {"path": from}, "steps": [{"kind": kind, "keys": ["own"]}], "to": {"path": to},
                "after": "delete", "ifExists": "rename",
            })
        };
        let partner = json!({"target": "store", "path": format!("/delivered-{}", customer.name)});
        let prefix = format!("stored-{}", customer.name);
        let document = json!({
            "mirrors": {"stored": {"path": "/kept", "mode": "bucket", "target": "store", "prefix": prefix}},
            "keys": {"own": {"generate": "curve25519"}},
            "targets": {"store": {
                "kind": "s3", "endpoint": endpoint, "bucket": "files", "accessKeyId": "id", "secretAccessKey": "secret",
            }},
            "flows": {
                "seal": step("/plain", "encrypt", "/sealed"),
                "open": step("/sealed", "decrypt", "/kept"),
                "deliver": {"from": {"path": "/kept"}, "to": partner, "ifExists": "replace"},
            },
            "retention": {"archive": {"path": "/old", "action": "archive", "target": "store", "olderThanDays": 0}},
            "expectations": {"minutely": {"paths": ["/kept/*"], "schedule": "* * * * *", "withinMinutes": 1}},
        });
        let mut journey = Self {
            customer,
            scratch,
            host: 0.into(),
            document: document.to_string(),
            created: Value::Null,
        };
        journey.created = journey.configure()["created"].take();
        journey
    }

    fn configure(&self) -> Value {
        self.json(
            "/configurations/journey",
            &["-X", "PUT", "--json", &self.document],
        )
    }

    fn id_of(&self, name: &str) -> &str {
        let mut objects = self.created.as_array().unwrap().iter();
        objects.find(|object| object["name"] == name).unwrap()["id"]
            .as_str()
            .unwrap()
    }

    fn ask(&self, route: &str, options: &[&str]) -> (u16, Vec<u8>) {
        let mut reply = (0, Vec::new());
        wait(route, || {
            let url = format!(
                "http://10.0.0.{}:8080{route}",
                self.host.fetch_add(1, Ordering::Relaxed) % 3 + 1
            );
            let mut arguments = [&[url.as_str()], options].concat();
            if !route.starts_with("/s/") && !route.starts_with("/l/") {
                arguments.extend(["--oauth2-bearer", &self.customer.token]);
            }
            reply = curl(&arguments);
            // Other nodes learn of a new share link a moment later.
            let is_early = reply.0 == 404 && route.starts_with("/s/");
            !is_early && !matches!(reply.0, 0 | 423 | 429 | 502 | 503 | 507)
        });
        reply
    }

    /// Returns the body of a response, which must have one of these statuses or a successful one.
    #[track_caller]
    fn expect(&self, route: &str, options: &[&str], statuses: &[u16]) -> Vec<u8> {
        let mut reply = self.ask(route, options);
        // A failing disk causes errors until its node has passed on the role.
        wait(route, || {
            if reply.0 == 500 {
                reply = self.ask(route, options);
            }
            reply.0 != 500
        });
        let (status, body) = reply;
        let is_fine = (200..300).contains(&status) || statuses.contains(&status);
        assert!(is_fine, "{route}: {status} {}", String::from_utf8_lossy(&body));
        body
    }

    #[track_caller]
    fn json(&self, route: &str, options: &[&str]) -> Value {
        serde_json::from_slice(&self.expect(route, options, &[])).unwrap()
    }

    #[track_caller]
    fn post(&self, route: &str, body: &Value) -> Value {
        self.json(route, &["--json", &body.to_string()])
    }

    #[track_caller]
    fn assert_content(&self, route: &str, round: u64) {
        assert!(
            self.expect(route, &[], &[]) == content(round),
            "{route} has wrong bytes"
        );
    }

    /// Uploads a file in two parts. A part whose reply was lost gets `409` when it is repeated.
    fn upload(&self, round: u64) {
        let field = |head: &[u8], name: &str| {
            let head = String::from_utf8_lossy(head).into_owned();
            head.lines()
                .find_map(|line| Some(line.strip_prefix(name)?.to_owned()))
                .unwrap()
        };
        let bytes = content(round);
        let length = format!("Upload-Length: {}", bytes.len());
        // The name is `f`.
        let fields = [
            "-i",
            "-X",
            "POST",
            "-H",
            &length,
            "-H",
            "Upload-Metadata: filename Zg==",
        ];
        let created = self.expect(
            &format!("/api/uploads?path=/plain/{round}"),
            &[&TUS[..], &fields].concat(),
            &[],
        );
        let route = field(&created, "Location: ");
        loop {
            let head = self.expect(&route, &[&TUS[..], &["-I"]].concat(), &[410]);
            // A flow has taken the complete file.
            if head.starts_with(b"HTTP/1.1 410") {
                return;
            }
            let offset: usize = field(&head, "Upload-Offset: ").parse().unwrap();
            if offset == bytes.len() {
                return;
            }
            std::fs::write(
                &self.scratch,
                &bytes[offset..bytes.len().min(offset + bytes.len() / 2)],
            )
            .unwrap();
            let (offset, body) = (
                format!("Upload-Offset: {offset}"),
                format!("@{}", self.scratch.display()),
            );
            let kind = "Content-Type: application/offset+octet-stream";
            let fields = ["-X", "PATCH", "-H", &offset, "-H", kind, "--data-binary", &body];
            self.expect(&route, &[&TUS[..], &fields].concat(), &[409, 410]);
        }
    }

    /// Sends one file through everything, and checks its bytes on the way.
    pub(super) fn travel(&self, round: u64) {
        let (kept, old) = (format!("/kept/{round}/f"), format!("/old/{round}"));
        self.upload(round);
        wait("the flows have converted a file", || {
            self.ask(&format!("/dav{kept}"), &["-I"]).0 == 200
        });
        let link = self.post("/api/links", &json!({"method": "download", "paths": [kept]}));
        self.assert_content(&route_of(&link["url"]), round);

        self.post("/api/mkdir", &json!({"Params": "/old"}));
        let copy = json!({"Copylist": [{"from": kept, "to": old}]}).to_string();
        self.expect("/api/copy", &["--json", &copy], &[409]);
        wait("the copy is archived", || {
            let rule = format!("/retention/{}", self.id_of("archive"));
            self.ask(&format!("{rule}/run"), &["-X", "POST"]);
            self.json(&format!("{rule}/preview"), &["-X", "POST"])["files"] == 0
        });
        self.post("/api/delete", &json!({"Filelist": [old]}));
        let bin = self.json("/bin", &[]);
        let entry = bin["items"]
            .as_array()
            .unwrap()
            .iter()
            .find(|entry| entry["path"] == old);
        // An archived file takes no space, so it stays also on a full disk.
        let id = entry.unwrap_or_else(|| panic!("{bin}"))["id"].as_str().unwrap();
        self.expect(&format!("/bin/{id}/restore"), &["-X", "POST"], &[404]);

        let share = self.post("/shares", &json!({"paths": ["/old"], "access": "both"}));
        let route = route_of(&share["url"]);
        self.assert_content(&format!("{route}/files?path=/{round}"), round);
        self.expect(&format!("{route}/"), &["-T", self.scratch.to_str().unwrap()], &[]);
        self.expect(&route, &[], &[]);
        self.expect(
            &format!("/shares/{}", share["id"].as_str().unwrap()),
            &["-X", "DELETE"],
            &[404],
        );
        self.post("/api/delete", &json!({"Filelist": ["/old"]}));
        self.expect("/bin", &["-X", "DELETE"], &[]);
        assert_eq!(self.configure()["changed"], json!([]));
        self.json("/history?types=flow.succeeded,expectation.missed", &[]);
    }

    /// Asserts that the file of each round has come through once, was delivered, and is in the bucket.
    pub(super) fn audit(&self, rounds: u64, bucket: &Store) {
        let jobs = format!("/flows/{}/jobs", self.id_of("deliver"));
        let uncertain = self.json(&format!("{jobs}?state=uncertain"), &[])["items"].take();
        let uncertain = uncertain.as_array().unwrap();
        for job in uncertain {
            self.expect(
                &format!("{jobs}/{}/retry", job["id"].as_str().unwrap()),
                &["-X", "POST"],
                &[],
            );
        }
        for round in 0..rounds {
            let listed = self.post("/api/list/files", &json!({"Params": format!("/kept/{round}")}));
            assert_eq!(listed.as_array().unwrap().len(), 1, "{listed}");
            self.assert_content(&format!("/dav/kept/{round}/f"), round);
            for place in ["delivered", "stored"] {
                let key = format!("{place}-{}/{round}/f", self.customer.name);
                wait(&key, || bucket.content(&key) == Some(content(round)));
            }
        }
        let (name, uncertain) = (&self.customer.name, uncertain.len());
        println!("{name}: {rounds} files have passed all features; {uncertain} deliveries were uncertain");
    }

    /// Removes all files but the canary for good, and the uploads that a lost reply has left.
    pub(super) fn clear(&self) {
        let directories = ["/plain", "/sealed", "/kept", "/files", "/inbox"];
        self.post("/api/delete", &json!({"Filelist": directories}));
        self.expect("/bin", &["-X", "DELETE"], &[]);
        for upload in self.json("/uploads", &[])["items"].as_array().unwrap() {
            self.expect(
                &format!("/uploads/{}", upload["id"].as_str().unwrap()),
                &["-X", "DELETE"],
                &[404],
            );
        }
    }
}
