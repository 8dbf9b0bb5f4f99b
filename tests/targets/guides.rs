//! Runs the commands of the guides for whole use cases.

use filegrid_harness::Server;
use filegrid_harness::receiver::Receiver;
use filegrid_harness::scripts::{examples, run_on};
use serde_json::Value;

use crate::targets::servers::TargetServer;

/// Runs all commands of a guide. Returns the events that its webhook has sent.
fn run(guide: &str, events: usize) -> Vec<Value> {
    let (receiver, s3) = (Receiver::start(), TargetServer::durable_s3());
    let networks = [
        ("webhook_networks", "127.0.0.1"),
        ("target_networks", "127.0.0.1"),
    ];
    let server = Server::start_with(&networks);
    let replaced = [
        ("127.0.0.1:2121", format!("127.0.0.1:{}", server.port_of("ftp"))),
        // The host key stays out of the files of whoever runs the test.
        (
            "-P 2222",
            format!("-P {} -o UserKnownHostsFile=/dev/null", server.port_of("sftp")),
        ),
        ("https://s3.example.com", s3.url()),
        ("https://erp.example.com/invoices", receiver.url()),
    ];
    run_on(&server, &examples(&format!("../guides/{guide}")), &replaced);
    receiver.accepted(events)
}

#[test]
#[ignore = "needs curl"]
fn cameras_deliver_recordings() {
    run("security-cameras.md", 0);
}

#[test]
#[ignore = "needs curl, scp, ssh-keygen"]
fn partners_deliver_invoices_to_the_erp() {
    for event in run("erp-and-accounting.md", 1) {
        assert_eq!(event["subject"], "/partners/acme/invoice.pdf");
        let has = |name: &str| event["data"][name].is_string();
        assert!(has("checksum") && has("url"), "{event}");
    }
}

#[test]
#[ignore = "needs curl"]
fn customers_upload_in_browsers() {
    run("browser-uploads.md", 0);
}
