//! Tests of TLS between a node and its member, with certificates of `filegridctl`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use filegrid_common::authority_directory::AuthorityDirectory;
use filegrid_common::rpc::Identity;
use filegrid_harness::certificates::{certify, member, security};
use filegrid_harness::ftp::{self, Ftp};
use filegrid_harness::sftp::Sftp;
use filegrid_harness::{Server, poll, poll_eq, random_bytes, read_until_closed, request, until};
use rustls::{ClientConnection, StreamOwned};
use serde_json::json;

use crate::cluster::member::{event_of, tree_with};

#[test]
#[ignore = "slow"]
fn a_node_and_its_member_know_each_other_by_their_certificates() {
    let mut server = Server::start();
    server.allow_log("metadata cluster unreachable");
    let before = event_of(&server.upload(&[("f", "before", b"1")], None));
    assert_eq!(server.tree(), ["/", "/before"]);
    server.terminate();
    assert!(server.wait_for_end().success());

    let directory = tempfile::tempdir().unwrap();
    let authority = AuthorityDirectory::create(directory.path()).unwrap();
    let moved = directory.path().join("data");
    std::fs::rename(server.data().join("meta"), &moved).unwrap();
    let (runtime, serving, address) = member(&authority, &moved);

    let own = Identity::node(&format!("{:016x}", before.node));
    let own = authority.certify(&own).unwrap();
    server.set("metadata_members", &address);
    server.set("relay", "127.0.0.1:0");
    certify(&mut server, &own);
    server.start_again();
    let after = event_of(&server.upload(&[("f", "after", b"2")], None));
    assert_eq!(tree_with(&server, after), ["/", "/after", "/before"]);

    // The certificate of another node must be rejected.
    server.terminate();
    assert!(server.wait_for_end().success());
    let other = Identity::node(&format!("{:016x}", before.node ^ 1));
    certify(&mut server, &authority.certify(&other).unwrap());
    server.start_again();
    poll(|| server.log().contains("the certificate does not belong to node"));
    let tree = server.json(&server.token, "/api/list/tree", &json!({}));
    tree.is_problem(503);
    runtime.block_on(serving.stop());
}

/// Sends a relayed request with the certificate in `directory`. Returns the start of the response.
fn answer_to(server: &Server, node: u64, directory: &Path) -> Vec<u8> {
    let security = security(directory);
    let name = format!("node.{node:016x}.filegrid").try_into().unwrap();
    let connection = ClientConnection::new(security.configs().unwrap().1.clone(), name).unwrap();
    let stream = TcpStream::connect(("127.0.0.1", server.port_of("relay"))).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut stream = StreamOwned::new(connection, stream);
    let preamble = "{\"peer\":\"127.0.0.1:1\",\"what\":{\"Http\":{\"secure\":true}}}";
    let length = u16::try_from(preamble.len()).unwrap().to_le_bytes();
    let list = request("", "POST", "/api/list/files", &[], b"");
    let _ = stream.write_all(&[b"FGR\x01", &length[..], preamble.as_bytes(), &list].concat());
    let mut answer = [0; 12];
    match stream.read_exact(&mut answer) {
        Ok(()) => answer.to_vec(),
        Err(_) => Vec::new(),
    }
}

#[test]
#[ignore = "slow"]
fn nodes_relay_to_each_other_by_their_certificates_and_for_nobody_else() {
    let directory = tempfile::tempdir().unwrap();
    let authority = AuthorityDirectory::create(&directory.path().join("made")).unwrap();
    let (runtime, serving, address) = member(&authority, &directory.path().join("member"));
    let secrets_key = directory.path().join("made/secrets.key");
    let mut servers = [Server::start(), Server::start()];
    let mut nodes = Vec::new();
    for (server, name) in servers.iter_mut().zip(["one", "two"]) {
        server.allow_log("metadata cluster unreachable");
        // Both nodes had embedded members before.
        server.allow_log("the metadata cluster has lost its registry");
        server.allow_log("the log no longer has the changes that the cluster lacks");
        server.allow_log("had other rows than this node");
        let node = event_of(&server.upload(&[("f", name, name.as_bytes())], None)).node;
        server.terminate();
        assert!(server.wait_for_end().success());
        server.set("metadata_members", &address);
        server.set("secrets_key", secrets_key.to_str().unwrap());
        server.set("relay", "127.0.0.1:0");
        let own = Identity::node(&format!("{node:016x}"));
        let own = authority.certify(&own).unwrap();
        certify(server, &own);
        server.start_again();
        nodes.push((node, own));
    }
    let [one, two] = &mut servers;
    let target = |name: &str| format!("/api/download/single?path=/{name}");
    let large = random_bytes(3 << 20, 1);
    two.put("/large", &large);
    poll_eq!(
        one.request(&two.token, "GET", &target("two"), &[], b"").status,
        200
    );
    assert!(until(200, || one.request(&two.token, "GET", &target("large"), &[], b"")).body == large);
    let back = [("f", "back", large.as_slice())];
    poll_eq!(two.upload_as(&one.token, &back, None).status, 200);
    assert!(one.get("/back").body == large);

    // FTP, FTPS and SFTP are relayed too.
    ftp::account(two, ftp::NAME, "/", "RW");
    // Each embedded member had granted logins without handle. The cluster kept the grant of the first node
    // only.
    let association = format!("/admin/associations/{}", two.association());
    let bare_names = json!({"BareNames": true});
    let granted = one.ask_admin(one.operator_token(), "PATCH", &association, &bare_names);
    assert_eq!(granted.status, 200, "{}", granted.text());
    poll(|| Ftp::connect(one).try_login(ftp::NAME));
    let mut client = Ftp::connect(one);
    client.secure(one);
    assert!(client.try_login(ftp::NAME));
    client.upload("STOR by-ftp", &large);
    assert!(client.download("RETR by-ftp") == large);
    assert!(two.get("/by-ftp").body == large);
    let mut sftp = Sftp::start(one);
    sftp.put("/by-sftp", &large);
    assert!(sftp.get("/by-sftp") == large);
    assert!(two.get("/by-sftp").body == large);

    // The relay accepts any node.
    let (node, own) = &nodes[0];
    assert_eq!(answer_to(one, *node, &nodes[1].1), b"HTTP/1.1 401");
    // It rejects other roles and certificates of other authorities.
    one.expect_log("relay connection rejected: the certificate does not belong to a node");
    let operator = authority.certify(&Identity::operator("operator")).unwrap();
    assert_eq!(answer_to(one, *node, &operator), b"");
    let strange = AuthorityDirectory::create(&directory.path().join("other")).unwrap();
    let stranger = strange.certify(&Identity::node(&format!("{node:016x}"))).unwrap();
    std::fs::copy(own.join("authority.pem"), stranger.join("authority.pem")).unwrap();
    assert_eq!(answer_to(one, *node, &stranger), b"");
    let mut plain = TcpStream::connect(("127.0.0.1", one.port_of("relay"))).unwrap();
    plain.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let _ = plain.write_all(b"FGR\x01\x02\x00{}");
    assert!(!read_until_closed(&mut plain).starts_with(b"HTTP"));
    assert_eq!(
        one.request(&two.token, "GET", &target("two"), &[], b"").text(),
        "two"
    );
    runtime.block_on(serving.stop());
}
