//! Timeouts of connections to partners. Only the clock of the client leaps.

use std::sync::Arc;
use std::time::Duration;

use filegrid_harness::ftp::{self, NAME, PASSWORD};
use filegrid_harness::signal::SuspendedProcess;
use filegrid_harness::{Server, poll};
use filegrid_targets::Partner;
use serde_json::{Value, json};

use crate::targets::faults::block_on;
use crate::targets::partners::{open, read, write};

fn ftp_partner(server: &Server) -> Arc<dyn Partner> {
    let target = json!({
        "name": "node", "kind": "ftp", "host": "127.0.0.1", "port": server.port_of("ftp"), "tls": "none",
        "username": NAME, "password": PASSWORD,
    });
    open(&target, &json!({}))
}

fn session_count(server: &Server) -> usize {
    let sessions = server
        .ask_admin(server.operator_token(), "GET", "/admin/sessions", &Value::Null)
        .json();
    sessions["items"].as_array().unwrap().len()
}

#[test]
fn an_idle_ftp_connection_is_closed_and_replaced() {
    let server = ftp::server();
    block_on(async {
        let partner = ftp_partner(&server);
        write(&*partner, "f", b"1", false).await.unwrap();
        assert_eq!(session_count(&server), 1);
        tokio::time::pause();
        tokio::time::sleep(Duration::from_secs(25)).await;
        tokio::time::resume();
        poll(|| session_count(&server) == 0);
        assert_eq!(read(&*partner, "f").await.unwrap(), b"1");
    });
}

#[test]
fn a_silent_ftp_server_is_given_up() {
    let server = ftp::server();
    block_on(async {
        let partner = ftp_partner(&server);
        write(&*partner, "f", b"1", false).await.unwrap();
        let suspended = SuspendedProcess::begin(&server);
        tokio::time::pause();
        let began = tokio::time::Instant::now();
        let error = read(&*partner, "f").await.unwrap_err().to_string();
        assert!(error.contains("does not respond in time"), "{error}");
        assert!(
            began.elapsed() >= Duration::from_secs(180),
            "{:?}",
            began.elapsed()
        );
        // The pause after a failed login must end too.
        tokio::time::sleep(Duration::from_secs(5)).await;
        tokio::time::resume();
        drop(suspended);
        assert_eq!(read(&*partner, "f").await.unwrap(), b"1");
    });
}
