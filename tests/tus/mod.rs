//! Black-box tests of resumable uploads against the built program.

mod owners;
mod packages;
mod parts;
mod protocol;
mod uploads;

use filegrid_harness::{Server, until};
use serde_json::Value;

/// Creates a signed link or share link, and returns the path of its URL.
fn link_path(server: &Server, route: &str, body: &Value) -> String {
    let link = server.json(&server.token, route, body).json();
    let path = link["url"].as_str().unwrap().strip_prefix("http://localhost");
    path.unwrap().to_owned()
}

/// Returns the unfinished uploads that a user sees.
fn unfinished(server: &Server, token: &str) -> Vec<Value> {
    let page = until(200, || server.request(token, "GET", "/uploads", &[], b"")).json();
    page["items"].as_array().unwrap().clone()
}
