//! A flow as a test creates and watches it.

use filegrid_harness::{Response, Server, poll, poll_for};
use serde_json::Value;

/// Sends a request with a token. A null body is left out.
pub(crate) fn send_as(server: &Server, token: &str, method: &str, path: &str, body: &Value) -> Response {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let fields = [("Content-Type", "application/json")];
    server.request(
        token,
        method,
        path,
        if body.is_empty() { &[] } else { &fields },
        body.as_bytes(),
    )
}

/// Works like [`send_as`] for the first API user.
pub(crate) fn send(server: &Server, method: &str, path: &str, body: &Value) -> Response {
    send_as(server, &server.token, method, path, body)
}

/// Returns the `data` of all events of a type, the oldest first.
pub(crate) fn events(server: &Server, kind: &str) -> Vec<Value> {
    let (mut events, mut cursor) = (Vec::new(), Some(String::new()));
    while let Some(at) = cursor {
        let page = send(
            server,
            "GET",
            &format!("/history?types={kind}&limit=1000&cursor={at}"),
            &Value::Null,
        )
        .json();
        events.extend(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|event| event["data"].clone()),
        );
        cursor = page["cursor"].as_str().map(str::to_owned);
    }
    events.reverse();
    events
}

/// Waits until there are so many events of a type, and returns their `data`.
#[track_caller]
pub(crate) fn wait_for_events(server: &Server, kind: &str, count: usize) -> Vec<Value> {
    poll(|| events(server, kind).len() >= count);
    let events = events(server, kind);
    assert_eq!(events.len(), count, "{events:#?}");
    events
}

/// A flow of the first API user.
pub(crate) struct Flow {
    /// Path of its resource.
    pub(crate) path: String,
    /// Response to its creation.
    pub(crate) created: Value,
}

impl Flow {
    #[track_caller]
    pub(crate) fn create(server: &Server, settings: Value) -> Self {
        let response = send(server, "POST", "/flows", &settings);
        assert_eq!(response.status, 201, "{}", response.text());
        let created = response.json();
        Self {
            path: format!("/flows/{}", created["id"].as_str().unwrap()),
            created,
        }
    }

    /// Sends a request without a body to a path below the flow.
    pub(crate) fn send(&self, server: &Server, method: &str, below: &str) -> Response {
        send(server, method, &format!("{}{below}", self.path), &Value::Null)
    }

    #[track_caller]
    pub(crate) fn change(&self, server: &Server, settings: Value) {
        let response = send(server, "PATCH", &self.path, &settings);
        assert_eq!(response.status, 200, "{}", response.text());
    }

    #[track_caller]
    pub(crate) fn run(&self, server: &Server) {
        let response = self.send(server, "POST", "/run");
        assert_eq!(response.status, 204, "{}", response.text());
    }

    /// Returns the first page of the unfinished jobs.
    #[track_caller]
    pub(crate) fn jobs(&self, server: &Server, query: &str) -> Vec<Value> {
        let response = self.send(server, "GET", &format!("/jobs?{query}"));
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()["items"].as_array().unwrap().clone()
    }

    /// Waits for a job with a state.
    #[track_caller]
    pub(crate) fn wait_for_job(&self, server: &Server, state: &str) -> Value {
        let query = format!("state={state}");
        // A job may leave the state before a second request.
        poll_for(|| self.jobs(server, &query), |jobs| !jobs.is_empty()).remove(0)
    }

    #[track_caller]
    pub(crate) fn retry(&self, server: &Server, job: &Value) {
        let response = self.send(
            server,
            "POST",
            &format!("/jobs/{}/retry", job["id"].as_str().unwrap()),
        );
        assert_eq!(response.status, 204, "{}", response.text());
    }

    #[track_caller]
    pub(crate) fn give_up(&self, server: &Server, job: &Value) {
        let response = self.send(
            server,
            "DELETE",
            &format!("/jobs/{}", job["id"].as_str().unwrap()),
        );
        assert_eq!(response.status, 204, "{}", response.text());
    }
}
