//! Tests of the origin that events name, for uploads by each protocol.

use filegrid_harness::Server;
use filegrid_harness::ftp::{Ftp, NAME, PASSWORD};
use filegrid_harness::receiver::Receiver;
use filegrid_harness::sftp::{Sftp, login, runtime};
use russh::ChannelMsg;
use serde_json::{Value, json};

use crate::events::hook::{Hook, events_until_now, server};

/// Uploads a file to the root directory by SCP. Returns `None` if the server does not confirm it.
pub(crate) fn upload_by_scp(server: &Server, name: &str, content: &str) -> Option<()> {
    let input = format!("C0644 {} {name}\n{content}\0", content.len());
    runtime().block_on(async {
        let session = login(server, NAME, PASSWORD).await.ok()?;
        let mut channel = session.channel_open_session().await.ok()?;
        channel.exec(true, "scp -t /").await.ok()?;
        channel.data(input.as_bytes()).await.ok()?;
        channel.eof().await.ok()?;
        let mut status = None;
        while let Some(message) = channel.wait().await {
            if let ChannelMsg::ExitStatus { exit_status } = message {
                status = Some(exit_status);
            }
        }
        (status == Some(0)).then_some(())
    })
}

#[test]
fn each_upload_is_one_event_with_its_origin() {
    let server = server();
    let receiver = Receiver::start();
    let wanted = json!({"types": ["file.created"], "ordered": true});
    let hook = Hook::create(&server, &receiver, wanted);
    let uploaded = server.upload(&[("a", "one", b"content"), ("b", "two", b"content")], None);
    assert_eq!(uploaded.status, 200, "{}", uploaded.text());
    Ftp::login(&server).upload("STOR three", b"content");
    let mut ftps = Ftp::connect(&server);
    ftps.secure(&server);
    assert!(ftps.try_login(NAME));
    ftps.upload("STOR four", b"content");
    Sftp::start(&server).put("/five", b"content");
    upload_by_scp(&server, "six", "content").unwrap();
    let events = events_until_now(&server, &receiver);
    let origins: Vec<Value> = events
        .iter()
        .map(|event| {
            let data = &event["data"];
            let (actor, batch) = (&data["actor"], &data["batch"]);
            json!([
                data["path"],
                data["protocol"],
                actor["kind"],
                actor["name"],
                batch["index"],
                batch["count"],
            ])
        })
        .collect();
    let key = &server.keys()[1];
    let expected = json!([
        ["/one", "API", "user", key, 0, 2],
        ["/two", "API", "user", key, 1, 2],
        ["/three", "FTP", "account", NAME, 0, 1],
        ["/four", "FTPS", "account", NAME, 0, 1],
        ["/five", "SFTP", "account", NAME, 0, 1],
        ["/six", "SCP", "account", NAME, 0, 1],
    ]);
    assert_eq!(Value::Array(origins), expected);
    let source = format!("/associations/{}", server.association());
    for event in &events {
        let data = &event["data"];
        assert_eq!(event["source"], json!(source));
        assert_eq!(event["time"], event["timestamp"]);
        assert_eq!(data["clientAddress"], "127.0.0.1");
        assert_eq!(data["size"], 7);
        assert!(data["requestId"].is_string(), "{event}");
        assert!(
            event["id"]
                .as_str()
                .unwrap()
                .starts_with(data["batch"]["id"].as_str().unwrap())
        );
    }
    assert_eq!(events[0]["data"]["batch"]["id"], events[1]["data"]["batch"]["id"]);
    for attempt in receiver.attempts() {
        assert!(attempt.is_signed_with(&hook.secret));
        assert_eq!(
            attempt.field("webhook-id"),
            attempt.event()["id"].as_str().unwrap()
        );
        assert_eq!(attempt.field("content-type"), "application/json");
    }
}
