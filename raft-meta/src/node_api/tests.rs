//! Tests of the methods for nodes, over a real connection.

use std::time::Duration;

use bytes::Bytes;
use filegrid_common::registry;
use filegrid_common::rpc::{CallError, Destination, Dialer, Identity, ItemStream, RpcError, Security};
use filegrid_tree::{
    AssociationId, Change, DirRow, Fields, FileRow, Id, Op, Protocol, ROOTS, Row, root_name,
};

use super::*;
use crate::cluster_state::{Batch, Reply, ShippedChange, Start, StoreCommand};
use crate::config::{Config, Listen};
use crate::raft::Client;
use crate::server::MemberServer;
use crate::state_machine::StateMachine as _;

const NODE: u64 = 7;
const TENANT: AssociationId = AssociationId::from_u128(1);

struct World {
    directory: tempfile::TempDir,
    serving: MemberServer,
    client: Client,
}

impl World {
    async fn start() -> Self {
        Self::start_with(Vec::new()).await
    }

    async fn start_without_leader() -> Self {
        let other = Destination {
            member: 2,
            address: "127.0.0.1:1".to_owned(),
        };
        Self::start_with(vec![other]).await
    }

    /// Starts the first member of a cluster whose other members do not run.
    async fn start_with(others: Vec<Destination>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut config = Config::embedded(directory.path().join("meta"));
        config.listen = Some(Listen {
            address: "127.0.0.1:0".parse().unwrap(),
            advertise: String::new(),
            security: Security::Plain,
        });
        config.members.extend(others);
        let serving = MemberServer::start(&config).await.unwrap();
        let address = format!("127.0.0.1:{}", serving.port().unwrap());
        let dialer = Dialer::new(&config.cluster, Identity::node("7"), Security::Plain);
        let client = Client::new(dialer, vec![Destination { member: 1, address }]);
        Self {
            directory,
            serving,
            client,
        }
    }

    async fn ask(&self, command: StoreCommand) -> Reply {
        let answered = self.client.propose(&command.encode().unwrap()).await.unwrap();
        Reply::decode(&answered.answer).unwrap()
    }

    /// Creates an association whose home node is [`NODE`], and admits that node.
    async fn found(&self) {
        let (key, name) = (TENANT, String::new());
        for command in [
            registry::RegistryCommand::CreateAssociation {
                key,
                name,
                node: None,
                created_at: None,
                created_by: None,
            },
            registry::RegistryCommand::Place {
                key,
                node: NODE,
                from: 0,
            },
        ] {
            let done = self.ask(StoreCommand::Registry(command)).await;
            assert!(matches!(done, Reply::Registry(Ok(_))), "{done:?}");
        }
        let entered = self
            .ask(StoreCommand::Admit {
                node: NODE,
                logs: 1,
                start: Start::default(),
            })
            .await;
        assert_eq!(
            entered,
            Reply::Entered {
                epoch: 1,
                applied: vec![0],
                compared: vec![0],
                number: 0,
            }
        );
    }

    async fn ship(&self, first: u64, as_of_ms: i64, ops: Vec<Op>) -> Reply {
        let change = Change {
            association: TENANT,
            time: 0,
            protocol: Protocol::Api,
            ops,
            fields: Fields::default(),
        };
        let changes = vec![ShippedChange {
            generation: 1,
            change: change.encode(),
        }];
        self.ask(StoreCommand::Ship(Batch {
            node: NODE,
            log: 0,
            epoch: 1,
            first,
            as_of_ms,
            changes,
        }))
        .await
    }

    async fn list(&self, request: &ListRequest) -> Result<TreePage, CallError> {
        let answer = self.client.call(LIST, request.write()).await?;
        Ok(TreePage::read(answer).unwrap())
    }
}

fn request(path: &str) -> ListRequest {
    ListRequest {
        association: TENANT,
        path: path.to_owned(),
        after: None,
        shows: Vec::new(),
        patience_ms: 5000,
        entries: u64::MAX,
        with_last_event: false,
    }
}

fn root() -> Op {
    let row = DirRow {
        id: Id(*TENANT.as_bytes()),
        created_at: 1,
        updated_at: None,
        mtime: 1,
        protocol: Protocol::Api,
        fields: Fields::default(),
    };
    Op::put(ROOTS, &root_name(TENANT), Row::Dir(row))
}

fn file(name: &str, sha256: Option<[u8; 32]>, updated_at: Option<i64>) -> Op {
    let row = FileRow {
        size: 3,
        extents: Vec::new(),
        version: 1,
        crc32: 0,
        sha256,
        created_at: -5,
        updated_at,
        mtime: 7,
        protocol: Protocol::Sftp,
        fields: Fields::default(),
    };
    Op::put(Id(*TENANT.as_bytes()), name, Row::File(row))
}

fn paths(page: &TreePage) -> Vec<String> {
    page.entries().map(|entry| entry.path.to_owned()).collect()
}

#[tokio::test]
async fn pages_over_the_wire_add_up() {
    let world = World::start().await;
    world.found().await;
    let files = ["a", "b", "c"].map(|name| file(name, (name == "b").then_some([9; 32]), Some(8)));
    assert_eq!(world.ship(1, 40, vec![root()]).await, Reply::Applied(1));
    assert_eq!(world.ship(2, 50, files.into()).await, Reply::Applied(2));
    let all = world.list(&request("/")).await.unwrap();
    assert_eq!(paths(&all), ["/", "/a", "/b", "/c"]);
    assert_eq!((all.found, all.more, all.as_of_ms), (true, false, Some(50)));
    assert_eq!(all.last_event, None);
    let with_event = ListRequest {
        with_last_event: true,
        ..request("/")
    };
    let same = world.list(&with_event).await.unwrap();
    assert_eq!((paths(&same), same.last_event), (paths(&all), Some(0)));
    let entry = all.entries().nth(2).unwrap();
    let shown = (entry.is_dir, entry.size, entry.sha256, entry.protocol);
    assert_eq!(shown, (false, 3, Some(&[9; 32]), Protocol::Sftp));
    assert_eq!(
        (entry.mtime, entry.created_at, entry.updated_at),
        (7, -5, Some(8))
    );
    let first = ListRequest {
        entries: 2,
        ..request("/")
    };
    let page = world.list(&first).await.unwrap();
    assert_eq!((paths(&page), page.more), (vec!["/".into(), "/a".into()], true));
    let rest = ListRequest {
        after: Some("/a".to_owned()),
        ..request("/")
    };
    assert_eq!(paths(&world.list(&rest).await.unwrap()), ["/b", "/c"]);
    let nowhere = world.list(&request("/nope")).await.unwrap();
    assert_eq!((nowhere.found, nowhere.entries().count()), (false, 0));
    world.serving.stop().await;
    drop(world.directory);
}

#[tokio::test]
async fn rows_of_a_tree_have_their_paths() {
    let world = World::start().await;
    world.found().await;
    let files = ["a", "b"].map(|name| file(name, None, None));
    world.ship(1, 1, vec![root()]).await;
    world.ship(2, 1, files.clone().into()).await;
    let read = async |after: Option<&str>, only_directories| {
        let request = TreeRowsRequest {
            association: TENANT,
            after: after.map(str::to_owned),
            only_directories,
        };
        let answer = world.client.call(TREE_ROWS, request.write()).await.unwrap();
        let page = RowsPage::read(&answer).unwrap();
        assert!(!page.more);
        page.rows
    };
    let Op::Put { row, .. } = &files[1] else {
        panic!("a file is put")
    };
    assert_eq!(read(Some("/a"), false).await, [("/b".to_owned(), row.encode())]);
    assert_eq!(read(None, false).await.len(), 3);
    let directories = read(None, true).await;
    assert_eq!(directories.len(), 1);
    assert_eq!(directories[0].0, "/");
    world.serving.stop().await;
}

#[tokio::test]
async fn a_page_waits_for_what_it_has_to_show() {
    let world = World::start().await;
    world.found().await;
    let event = ChangeId {
        node: NODE,
        log: 0,
        sequence: 2,
    };
    let waiting = ListRequest {
        shows: vec![event],
        ..request("/")
    };
    let (page, shipped) = tokio::join!(world.list(&waiting), async {
        world.ship(1, 1, vec![root()]).await;
        world.ship(2, 1, vec![file("a", None, None)]).await
    });
    assert_eq!(shipped, Reply::Applied(2));
    assert_eq!(paths(&page.unwrap()), ["/", "/a"]);
    let never = ChangeId { sequence: 3, ..event };
    let impatient = ListRequest {
        shows: vec![never],
        patience_ms: 20,
        ..request("/")
    };
    let late = world.list(&impatient).await;
    assert!(
        matches!(late, Err(CallError::Refused(RpcError::NotNow(_)))),
        "{late:?}"
    );
    let nodes = world.serving.nodes();
    let stranger = ChangeId { node: 8, ..event };
    let late = nodes.wait_for(&[stranger], Duration::from_millis(20)).await;
    assert!(matches!(late, Err(RpcError::NotNow(_))));
    world.serving.stop().await;
}

#[tokio::test]
async fn what_is_no_request_is_refused() {
    let world = World::start().await;
    let up = ListRequest {
        path: "/..".to_owned(),
        ..request("/")
    };
    let unknown = filegrid_common::rpc::Method(LIST.0 + 999);
    for (method, body) in [
        (LIST, Bytes::from_static(b"{}")),
        (LIST, Bytes::from_static(b"\xff")),
        (LIST, up.write()),
        (unknown, Bytes::new()),
    ] {
        let refused = world.client.call(method, body).await;
        assert!(
            matches!(refused, Err(CallError::Refused(RpcError::BadRequest(_)))),
            "{refused:?}"
        );
    }
    let page = world.list(&request("/")).await.unwrap();
    assert!(!page.found && page.as_of_ms.is_none());
    let bytes = page.write();
    for end in 0..bytes.len() {
        assert!(TreePage::read(bytes.slice(..end)).is_none());
    }
    world.serving.stop().await;
}

#[tokio::test]
async fn a_member_that_knows_no_leader_returns_no_stale_lists() {
    let world = World::start_without_leader().await;
    let (nodes, lost) = tokio::join!(
        world.client.call(NODE_LIST, Bytes::new()),
        world.client.call(LOST, Bytes::new()),
    );
    for refused in [nodes, lost] {
        assert!(
            matches!(refused, Err(CallError::Refused(RpcError::NotNow(_)))),
            "{refused:?}"
        );
    }
    world.serving.stop().await;
}

#[tokio::test]
async fn runs_of_rows_are_compared_as_they_are_behind_one_change() {
    let world = World::start().await;
    world.found().await;
    let directory = Id(*TENANT.as_bytes());
    let files = ["a", "b", "c"].map(|name| file(name, None, None));
    world.ship(1, 1, vec![root()]).await;
    world.ship(2, 1, files.into()).await;
    let at = |sequence| ChangeId {
        node: NODE,
        log: 0,
        sequence,
    };
    let run = |from: &str, to: Option<&str>| RowRange {
        directory,
        from: from.to_owned(),
        to: to.map(str::to_owned),
    };
    let compare = |sequence, ranges: Vec<RowRange>| CompareRequest {
        at: at(sequence),
        timeout_ms: 20,
        ranges,
    };
    let ranges = vec![
        RowRange::single(ROOTS, &root_name(TENANT)),
        run("", None),
        run("", Some("b")),
        run("b", None),
        run(&next_name("c"), None),
    ];
    let answer = world
        .client
        .call(COMPARE, compare(2, ranges.clone()).write())
        .await;
    let digests = read_digests(&answer.unwrap()).unwrap();
    let view = world.serving.nodes().store().view();
    let ours: Vec<_> = ranges.iter().map(|span| span.digest(&view).unwrap()).collect();
    assert_eq!(digests, ours);
    let counts: Vec<_> = digests.iter().map(|digest| digest.rows).collect();
    assert_eq!(counts, [1, 3, 1, 2, 0]);
    assert_ne!(digests[1].crc32, digests[3].crc32);
    // The page contains encoded rows.
    let answer = world
        .client
        .call(ROWS, compare(2, vec![run("b", None)]).write())
        .await;
    let page = RowsPage::read(&answer.unwrap()).unwrap();
    let names: Vec<_> = page.rows.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!((names, page.more), (vec!["b", "c"], false));
    assert!(page.rows.iter().all(|(_, row)| Row::decode(row).is_ok()));
    // Digests exist only for the exact sequence.
    for sequence in [1, 3] {
        let answer = world
            .client
            .call(COMPARE, compare(sequence, ranges.clone()).write())
            .await;
        assert!(
            matches!(answer, Err(CallError::Refused(RpcError::NotNow(_)))),
            "{answer:?}"
        );
    }
    let answer = world.client.call(COMPARE, Bytes::from_static(b"x")).await;
    assert!(
        matches!(answer, Err(CallError::Refused(RpcError::BadRequest(_)))),
        "{answer:?}"
    );
    drop(view);
    world.serving.stop().await;
    drop(world.directory);
}

/// Command that creates an API user, which later commands change.
fn user() -> registry::RegistryCommand {
    registry::RegistryCommand::CreateUser {
        association: TENANT,
        user: registry::NewUser {
            guards: None,
            access_key: "AK_1".to_owned(),
            secret_hash: "$argon2id$".to_owned(),
            scopes: registry::Scopes::all(),
            root: "/".to_owned(),
            description: String::new(),
            expires_at: None,
            created_at: None,
            created_by: None,
        },
    }
}

fn describe(text: &str) -> registry::RegistryCommand {
    registry::RegistryCommand::UpdateUser {
        association: TENANT,
        access_key: "AK_1".to_owned(),
        change: registry::UserChange {
            description: Some(text.to_owned()),
            ..registry::UserChange::default()
        },
    }
}

/// Applies items until the registry equals the member's and is up to date.
///
/// Returns the number of items with changes and of items with rows.
async fn follow(world: &World, watch: &mut ItemStream, following: &mut RegistryFollower) -> (usize, usize) {
    let (mut changes, mut rows) = (0, 0);
    loop {
        let item = RegistryItem::read(watch.next().await.unwrap().unwrap()).unwrap();
        match &item {
            RegistryItem::Changes(..) => changes += 1,
            RegistryItem::Rows(..) => rows += 1,
            RegistryItem::UpToDate => {}
        }
        let is_sign = item == RegistryItem::UpToDate;
        let known = world.serving.nodes().store().registry();
        if following.apply(item).is_some() && is_sign && *following.registry() == *known {
            return (changes, rows);
        }
    }
}

async fn watch(world: &World, following: &RegistryFollower) -> ItemStream {
    let from = write_position(following.registry().position());
    world.client.watch(REGISTRY, from).await.unwrap().0
}

#[tokio::test]
async fn a_member_that_is_catching_up_streams_no_older_registry() {
    let world = World::start_without_leader().await;
    let store = world.serving.nodes().store();
    // Raft applies old entries like this, before a leader has confirmed that the member is up to date.
    let replay = async {
        for number in 1..=u128::MAX {
            let create = StoreCommand::Registry(registry::RegistryCommand::CreateAssociation {
                key: AssociationId::from_u128(number),
                name: String::new(),
                node: None,
                created_at: None,
                created_by: None,
            });
            store.apply(vec![Some(create.encode().unwrap())], b"").unwrap();
            tokio::task::yield_now().await;
        }
    };
    let streams = (0..20).map(async |number| {
        tokio::time::sleep(Duration::from_millis(5 * number)).await;
        let from = write_position(registry::RegistryPosition::default());
        let (mut stream, _) = world.client.watch(REGISTRY, from).await.unwrap();
        stream.next().await
    });
    let first_items = tokio::select! {
        items = futures::future::join_all(streams) => items,
        () = replay => unreachable!(),
    };
    for item in first_items {
        assert!(
            matches!(item, Some(Err(CallError::Refused(RpcError::NotNow(_))))),
            "{item:?}"
        );
    }
    world.serving.stop().await;
}

#[tokio::test]
async fn a_node_follows_the_registry_and_goes_on_where_it_was() {
    let world = World::start().await;
    let mut following = RegistryFollower::default();
    let mut first = watch(&world, &following).await;
    assert_eq!(
        follow(&world, &mut first, &mut following).await,
        (0, 0),
        "there is none"
    );
    world.found().await;
    world.ask(StoreCommand::Registry(user())).await;
    follow(&world, &mut first, &mut following).await;
    assert!(following.registry().user(TENANT, "AK_1").is_some());
    // A follower that was away receives the missed changes, if the member still has them, or all rows.
    drop(first);
    for text in ["a", "b", "c"] {
        world.ask(StoreCommand::Registry(describe(text))).await;
    }
    let mut again = watch(&world, &following).await;
    let (changes, rows) = follow(&world, &mut again, &mut following).await;
    assert_eq!((changes, rows), (1, 0));
    assert_eq!(
        following.registry().user(TENANT, "AK_1").unwrap().description,
        "c"
    );
    let mut again = watch(&world, &following).await;
    assert_eq!(follow(&world, &mut again, &mut following).await, (0, 0));
    // A follower from another cluster, at the same revision, receives all rows.
    let mut astray: registry::Registry = following.registry().rows().collect();
    astray.put(registry::RowChange::Put(registry::Row::Chain(0)));
    astray.put(registry::RowChange::Remove(registry::RowKey::User(
        TENANT,
        "AK_1".to_owned(),
    )));
    let mut astray = RegistryFollower::from(astray);
    let mut other = watch(&world, &astray).await;
    assert_eq!(follow(&world, &mut other, &mut astray).await, (0, 1));
    assert!(astray.registry().user(TENANT, "AK_1").is_some());
    world.serving.stop().await;
    assert!(loop {
        match again.next().await {
            Some(Ok(_)) => {}
            end => break end.is_none_or(|item| item.is_err()),
        }
    });
}

#[tokio::test]
#[ignore = "slow"]
async fn a_registry_goes_in_parts_that_fit() {
    let world = World::start().await;
    world.found().await;
    world.ask(StoreCommand::Registry(user())).await;
    let long = "x".repeat(filegrid_common::limits::DESCRIPTION_MAX_BYTES);
    for number in 0..crate::limits::REGISTRY_PART_MAX_BYTES / long.len() {
        let name = format!("{number:08}{}", &long[8..]);
        let create = registry::RegistryCommand::CreateAssociation {
            key: AssociationId::random(),
            name,
            node: None,
            created_at: None,
            created_by: None,
        };
        world.ask(StoreCommand::Registry(create)).await;
    }
    let mut following = RegistryFollower::default();
    let mut whole = watch(&world, &RegistryFollower::from(astray())).await;
    let (_, rows) = follow(&world, &mut whole, &mut following).await;
    assert_eq!(rows, 2);
    world.serving.stop().await;
}

/// A registry whose position no cluster has.
fn astray() -> registry::Registry {
    [registry::Row::Revision(1), registry::Row::Chain(1)]
        .into_iter()
        .collect()
}

#[tokio::test]
async fn members_do_not_follow_the_registry() {
    let world = World::start().await;
    let address = format!("127.0.0.1:{}", world.serving.port().unwrap());
    let member = Destination { member: 1, address };
    let dialer = Dialer::new(
        &Config::embedded(world.directory.path().join("other")).cluster,
        Identity::member(2),
        Security::Plain,
    );
    let asked = dialer.watch(&member, REGISTRY, write_position(astray().position()));
    let refused = asked.await.unwrap().next().await;
    assert!(
        matches!(refused, Some(Err(CallError::Refused(RpcError::Forbidden(_))))),
        "{refused:?}"
    );
    for body in [&b""[..], b"eleven byte", b"thirteen byte"] {
        let asked = world.client.watch(REGISTRY, Bytes::from_static(body)).await;
        let refused = asked.unwrap().0.next().await;
        assert!(
            matches!(refused, Some(Err(CallError::Refused(RpcError::BadRequest(_))))),
            "{refused:?}"
        );
    }
    for bytes in [&b""[..], b"\x00x", b"\x01", b"\x03[1]", b"\x05[]"] {
        assert_eq!(RegistryItem::read(Bytes::from_static(bytes)), None);
    }
    world.serving.stop().await;
}
