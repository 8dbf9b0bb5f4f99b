//! Tests of changes whose reply does not reach `filegridctl`.

use filegrid_meta::node_api::NodeService;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::{TestCluster, refusal};

/// Relays connections to a member.
///
/// Closes each connection instead of passing on a reply once `is_cut` is true.
async fn relay(listener: TcpListener, member: String, mut is_cut: impl FnMut() -> bool) {
    loop {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(&member).await.unwrap();
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let replies = async {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                if is_cut() || to_client.write_all(&buffer[..length]).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
            () = replies => {}
        }
    }
}

#[test]
fn a_change_whose_reply_is_lost_is_not_sent_again() {
    let world = TestCluster::start();
    world.admit_node(7);
    let members: Vec<NodeService> = world.serving.iter().map(|one| one.nodes().clone()).collect();
    // Only the first reply after the change is lost, so a second attempt would succeed.
    let mut was_cut = false;
    let is_cut = move || {
        let has_changed = |member: &NodeService| member.store().registry().associations().len() > 0;
        members.iter().any(has_changed) && !std::mem::replace(&mut was_cut, true)
    };
    let listener = world.runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let config = world.of("operator/filegridctl.toml");
    let mut settings: toml::Table = std::fs::read_to_string(&config).unwrap().parse().unwrap();
    settings["members"] = vec![format!("1@{}", listener.local_addr().unwrap())].into();
    settings.insert("admin".to_owned(), world.addresses[3].clone().into());
    std::fs::write(config, settings.to_string()).unwrap();
    let member = world.addresses[0].clone();
    let relay = world.runtime.spawn(relay(listener, member, is_cut));

    let error = refusal(&world.command(&["association", "create", "Acme", "--wait", "0"]));
    assert!(error.contains("the outcome is unknown"), "{error}");
    assert_eq!(
        world
            .tells(&["association", "list"])
            .to_string()
            .matches("Acme")
            .count(),
        1
    );
    relay.abort();
    world.runtime.block_on(relay).unwrap_err();
    world.stop();
}
