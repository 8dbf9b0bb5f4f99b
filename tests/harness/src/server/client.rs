//! Requests to the REST API, the operator's API and the metrics of a server.

use std::path::Path;

use serde_json::{Value, json};

use super::Server;
use crate::wire::Wire;
use crate::{Connection, Patience, Response, connect, form, request};

impl Server {
    /// Logs in and returns a token. Retries while the server has not read the registry yet.
    #[track_caller]
    pub fn login(&self, keys: &[String]) -> String {
        let body = json!({"AssociationKey": keys[0], "AccessKey": keys[1], "SecretKey": keys[2]});
        // Failed logins are throttled, so the attempts are rare.
        let reply = Patience::new(500, 30).poll(|| {
            let reply = self.json("", "/apiaccess/auth", &body);
            match reply.status {
                200 => Ok(reply.json()),
                401 => Err(format!("cannot log in: {}\n{}", reply.text(), self.log())),
                status => panic!("cannot log in: {status} {}", reply.text()),
            }
        });
        let lifetime = self.settings.iter().find(|(key, _)| key == "token_lifetime_s");
        let lifetime = lifetime.map_or("900", |(_, seconds)| seconds.as_str());
        assert_eq!(reply["expires_in"].to_string(), lifetime);
        reply["token"].as_str().unwrap().to_owned()
    }

    /// Opens a connection to the REST API.
    pub fn connect(&self) -> Connection {
        let listener = if self.has_tls_client { "https" } else { "http" };
        let stream = connect(self.port_of(listener));
        stream.set_nodelay(true).unwrap();
        let wire = if self.has_tls_client {
            let configured = self.settings.iter().find(|(key, _)| key == "tls_certificates");
            let self_made = self.data.join("tls/self-made.pem");
            Wire::secure(stream, configured.map_or(&self_made, |(_, path)| Path::new(path)))
        } else {
            Wire::Plain(stream)
        };
        Connection::new(wire)
    }

    /// Sends a request with a token and JSON, or for null without a body.
    pub fn ask(&self, token: &str, method: &str, target: &str, body: &Value) -> Response {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        self.request(token, method, target, &[], body.as_bytes())
    }

    /// Sends a request with a token.
    pub fn request(
        &self,
        token: &str,
        method: &str,
        target: &str,
        fields: &[(&str, &str)],
        body: &[u8],
    ) -> Response {
        let bytes = request(token, method, target, fields, body);
        let mut connection = self.connect();
        connection.send(&bytes);
        connection.reply(method)
    }

    /// Sends a GET request to the listener of `/metrics`.
    pub fn probe(&self, target: &str) -> Response {
        self.probe_by("GET", target)
    }

    /// Sends a request to the listener of `/metrics`.
    pub fn probe_by(&self, method: &str, target: &str) -> Response {
        let mut connection = self.connect_to("metrics");
        connection.send(&request("", method, target, &[], b""));
        connection.reply(method)
    }

    /// Returns the value of a metric, given by its name and labels.
    #[track_caller]
    pub fn metric(&self, series: &str) -> f64 {
        let text = self.probe("/metrics").text();
        let found = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        let Some(found) = found else {
            panic!("{series} is missing in\n{text}")
        };
        found.parse().unwrap()
    }

    /// Returns the bytes of the buffers that transfers hold.
    #[track_caller]
    pub fn buffer_bytes(&self) -> usize {
        self.metric("filegrid_transfer_buffers_bytes") as usize
    }

    /// Opens a connection without TLS to a listener.
    pub fn connect_to(&self, listener: &str) -> Connection {
        let stream = connect(self.port_of(listener));
        Connection::new(Wire::Plain(stream))
    }

    /// Sends a request to the operator's API.
    pub fn ask_admin(&self, token: &str, method: &str, target: &str, body: &Value) -> Response {
        let mut connection = self.connect_to("admin");
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        connection.send(&request(token, method, target, &[], body.as_bytes()));
        connection.reply(method)
    }

    /// Sends a POST request with a JSON body.
    pub fn json(&self, token: &str, target: &str, body: &Value) -> Response {
        self.request(
            token,
            "POST",
            target,
            &[("Content-Type", "application/json")],
            body.to_string().as_bytes(),
        )
    }

    /// Removes the deleted files for good, so that nothing keeps their content.
    #[track_caller]
    pub fn empty_bin(&self) {
        let emptied = self.request(&self.token, "DELETE", "/bin", &[], b"");
        assert_eq!(emptied.status, 204, "{}", emptied.text());
    }

    /// Sends a request as the first API user. Asserts that it succeeds, and returns the response.
    pub fn call(&self, target: &str, body: Value) -> Value {
        let reply = self.json(&self.token, target, &body);
        assert_eq!(reply.status, 200, "{target} {body}: {}", reply.text());
        reply.json()
    }

    /// Creates an FTP account and returns its ID.
    pub fn add_account(&self, name: &str, password: &str, root: &str, rights: &str) -> u64 {
        let account = json!({"Username": name, "Password": password, "Chroot": root, "AccessRights": rights});
        self.call("/ftpaccounts/create", account)["id"].as_u64().unwrap()
    }

    /// Deletes an FTP account.
    pub fn delete_account(&self, id: u64) {
        let target = format!("/ftpaccounts/id/{id}");
        let gone = self.request(&self.token, "DELETE", &target, &[], b"");
        assert_eq!(gone.status, 200, "{}", gone.text());
    }

    /// Uploads files like [`Server::upload_as`], as the first API user.
    pub fn upload(&self, files: &[(&str, &str, &[u8])], meta: Option<Value>) -> Response {
        self.upload_as(&self.token, files, meta)
    }

    /// Uploads files, given by field, name and content.
    pub fn upload_as(&self, token: &str, files: &[(&str, &str, &[u8])], meta: Option<Value>) -> Response {
        let body = form(files, meta);
        self.request(
            token,
            "POST",
            "/api/upload",
            &[("Content-Type", "multipart/form-data; boundary=b0")],
            &body,
        )
    }

    /// Uploads a file to a path.
    pub fn put(&self, path: &str, bytes: &[u8]) {
        let (directory, name) = path.rsplit_once('/').unwrap();
        let meta = json!({"files": [{"field": "f", "path": directory}]});
        let reply = self.upload(&[("f", name, bytes)], Some(meta));
        assert_eq!(reply.status, 200, "{}", reply.text());
        assert_eq!(reply.json(), json!({"rslt": "OK"}));
    }

    /// Downloads a file.
    pub fn get(&self, path: &str) -> Response {
        self.get_with(path, &[])
    }

    /// Downloads a file with these header fields.
    pub fn get_with(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.request(
            &self.token,
            "GET",
            &format!("/api/download/single?path={path}"),
            fields,
            b"",
        )
    }

    /// Returns all paths of the tree.
    pub fn tree(&self) -> Vec<String> {
        let tree = self.call("/api/list/tree", json!({}));
        tree.as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["path"].as_str().unwrap().to_owned())
            .collect()
    }
}
