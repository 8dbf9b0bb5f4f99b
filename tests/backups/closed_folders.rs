//! A restore shows no closed file to an account, whatever has changed in the last seconds.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use filegrid_harness::ftp::{Ftp, PASSWORD};
use filegrid_harness::{Server, poll};
use serde_json::{Value, json};

use super::bucket::{Bucket, Saved};
use super::kit::{RecoveryKit, SETTINGS};
use super::requests::{
    create, download, get, pause, protect, put, put_many, rename, send, wait_until_mirrored, wait_until_saved,
};

const SECRET: &str = "/team/project/hr/salaries";

/// A server whose account `bob` sees `/team` without `project/hr`.
struct Office {
    node: Server,
    bucket: Arc<Bucket>,
}

pub(super) fn closed(names: &[&str]) -> Value {
    names
        .iter()
        .map(|name| json!({"name": name, "rights": []}))
        .collect()
}

/// Delays a round of the registry. Returns true for a backup of the member, which has the registry too.
fn save_registry_slowly(key: &str) -> bool {
    if Saved::by(key) == Some(Saved::Registry) {
        pause(5);
    }
    Saved::by(key) == Some(Saved::Member)
}

impl Office {
    /// Starts a server with a mirror of this mode, or with protection alone. Its registry saves slowly.
    fn start(mode: Option<&str>) -> Self {
        let (bucket, mut node) = (Bucket::start(), Server::start_with(&SETTINGS));
        node.allow_log("backup");
        put(&node, &[SECRET, "/team/menu"]);
        let bob = json!({
            "Username": "bob", "Password": PASSWORD, "Chroot": "/team", "AccessRights": "RO",
            "Folders": closed(&["project/hr"]),
        });
        node.call("/ftpaccounts/create", bob);
        if let Some(mode) = mode {
            let target = create(&node, "/targets", &bucket.target());
            create(
                &node,
                "/mirrors",
                &json!({"path": "/", "mode": mode, "target": target}),
            );
            wait_until_mirrored(&node);
            wait_until_saved(&node);
        } else {
            protect(&node, &bucket);
        }
        bucket.refuse(|key, _| save_registry_slowly(key));
        Self { node, bucket }
    }

    fn close(&self, names: &[&str]) {
        send(
            &self.node,
            "PATCH",
            "/ftpaccounts",
            &json!({"Id": 1, "Folders": closed(names)}),
        );
    }

    /// Loses the server as soon as the bucket meets a condition, and returns the restored one.
    fn lose_when(self, condition: impl Fn(&Bucket) -> bool) -> Self {
        let kit = RecoveryKit::new(&self.node, &self.bucket);
        poll(|| condition(&self.bucket));
        // A slow request would still arrive after the loss.
        self.bucket.refuse(|_, _| true);
        drop(self.node);
        let restored = kit.restore(&[]);
        self.bucket.refuse(|_, _| false);
        let node = kit.start(restored, &[]);
        Self { node, ..self }
    }
}

#[track_caller]
fn assert_hidden(node: &Server, path: &str, content: &str) {
    assert_eq!(download(node, &node.token, &format!("/team{path}")), content);
    let mut bob = Ftp::login_as(node, "bob");
    bob.expect("SIZE /menu", 213);
    bob.expect(&format!("SIZE {path}"), 550);
}

fn assert_renamed_folder_stays_closed(mode: &str) {
    let office = Office::start(Some(mode));
    office.close(&["project/hr", "plan/hr"]);
    rename(&office.node, "/team/project", "/team/plan");
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.store.content(&SECRET[1..]).is_none());
    assert_hidden(&node, "/plan/hr/salaries", SECRET);
    assert_eq!(node.get(SECRET).status, 404);
}

#[test]
#[ignore = "slow"]
fn a_folder_that_a_mirror_has_renamed_stays_closed() {
    assert_renamed_folder_stays_closed("mirror");
}

#[test]
#[ignore = "slow"]
fn a_folder_that_a_bucket_mirror_has_renamed_stays_closed() {
    assert_renamed_folder_stays_closed("bucket");
}

#[test]
#[ignore = "slow"]
fn a_folder_that_a_round_has_renamed_stays_closed() {
    static ROUNDS: Mutex<()> = Mutex::new(());
    static HAS_ROUND: AtomicBool = AtomicBool::new(false);
    let office = Office::start(None);
    let (association, held) = (office.node.association().to_owned(), ROUNDS.lock().unwrap());
    // While the bucket holds one round, none can begin between the two changes.
    office.bucket.refuse(|key, _| {
        if Saved::by(key) == Some(Saved::Files) {
            HAS_ROUND.store(true, Ordering::Relaxed);
            drop(ROUNDS.lock());
        }
        save_registry_slowly(key)
    });
    put(&office.node, &["/causes a round"]);
    poll(|| HAS_ROUND.load(Ordering::Relaxed));
    // The next round is then due before the registry is saved.
    pause(10);
    let count = office.bucket.rounds(&association).len();
    office.close(&["project/hr", "plan/hr"]);
    rename(&office.node, "/team/project", "/team/plan");
    drop(held);
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.rounds(&association).len() >= count + 2);
    assert_hidden(&node, "/plan/hr/salaries", SECRET);
}

/// The round for which the comparison of a new mirror waits does not have the later move.
#[test]
#[ignore = "slow"]
fn a_comparison_does_not_take_a_moved_directory_past_its_round() {
    static ARRIVED: AtomicUsize = AtomicUsize::new(0);
    static ADMITTED: AtomicUsize = AtomicUsize::new(0);
    let (Office { node, bucket }, mirrored) = (Office::start(None), Bucket::start());
    bucket.refuse(|_, _| false);
    // More than the one step of the comparison that each round allows.
    put_many(&node, "early", 510, b"");
    wait_until_saved(&node);
    bucket.refuse(|key, _| {
        if Saved::by(key) == Some(Saved::Files) {
            let number = ARRIVED.fetch_add(1, Ordering::Relaxed);
            poll(|| ADMITTED.load(Ordering::Relaxed) > number);
        }
        false
    });
    let target = create(&node, "/targets", &mirrored.target());
    create(&node, "/mirrors", &json!({"path": "/", "target": target}));
    poll(|| ARRIVED.load(Ordering::Relaxed) == 1);
    rename(&node, "/team/project", "/parked");
    ADMITTED.store(1, Ordering::Relaxed);
    poll(|| ARRIVED.load(Ordering::Relaxed) == 2);
    pause(5);
    let early = mirrored.store.keys("parked/");
    ADMITTED.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(early, [""; 0]);
    poll(|| mirrored.store.content("parked/hr/salaries").is_some());
}

#[test]
#[ignore = "slow"]
fn an_upload_to_a_folder_that_was_just_closed_stays_hidden() {
    let office = Office::start(Some("mirror"));
    office.close(&["project/hr", "board"]);
    put(&office.node, &["/team/board/minutes"]);
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.store.content("team/board/minutes").is_some());
    assert_hidden(&node, "/board/minutes", "/team/board/minutes");
}

/// A starting mirror finds the file by a comparison, and may run before the backup does.
#[test]
#[ignore = "slow"]
fn an_upload_to_a_folder_that_was_closed_just_before_a_restart_stays_hidden() {
    static BACKUPS: Mutex<()> = Mutex::new(());
    let (mut office, held) = (Office::start(Some("mirror")), BACKUPS.lock().unwrap());
    office
        .bucket
        .refuse(|key, _| Saved::by(key).is_some() && BACKUPS.lock().is_ok());
    office.close(&["project/hr", "board"]);
    put(&office.node, &["/team/board/minutes"]);
    Server::kill_together([&mut office.node]);
    office.bucket.refuse(|key, _| save_registry_slowly(key));
    drop(held);
    office.node.restart();
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.store.content("team/board/minutes").is_some());
    assert_hidden(&node, "/board/minutes", "/team/board/minutes");
}

#[test]
#[ignore = "slow"]
fn a_closed_folder_that_has_left_the_root_cannot_return_under_another_name() {
    let office = Office::start(Some("mirror"));
    rename(&office.node, "/team/project", "/parked");
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.store.content(&SECRET[1..]).is_none());
    assert_eq!(download(&node, &node.token, "/parked/hr/salaries"), SECRET);
    let back = json!({"Movelist": [{"from": "/parked", "to": "/team/back"}]});
    assert_eq!(node.json(&node.token, "/api/move", &back).status, 409);
}

#[test]
#[ignore = "slow"]
fn an_account_that_was_given_an_emptied_directory_is_disabled() {
    let office = Office::start(None);
    let (node, bucket) = (&office.node, &office.bucket);
    bucket.refuse(|key, _| matches!(Saved::by(key), Some(Saved::Files | Saved::Member)));
    node.call("/api/delete", json!({"Filelist": [SECRET]}));
    let rounds = bucket.registry_rounds();
    let eve = json!({"Username": "eve", "Password": PASSWORD, "Chroot": "/team", "AccessRights": "RO"});
    node.call("/ftpaccounts/create", eve);
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.registry_rounds() > rounds);
    assert_hidden(&node, "/project/hr/salaries", SECRET);
    assert_eq!(get(&node, "/ftpaccounts/id/2")["enabled"], false);
}

#[test]
#[ignore = "slow"]
fn an_account_that_has_only_logged_in_stays_enabled() {
    let office = Office::start(None);
    let (node, bucket) = (&office.node, &office.bucket);
    bucket.refuse(|_, _| false);
    send(
        node,
        "PATCH",
        "/ftpaccounts",
        &json!({"Id": 1, "SelfService": true}),
    );
    let login = node.json(
        "",
        "/apiaccess/login",
        &json!({"username": "bob", "password": PASSWORD}),
    );
    let own = login.json()["token"].take();
    let created = node.json(own.as_str().unwrap(), "/me/passwords", &json!({"name": "laptop"}));
    // The registry drops its audit entries after ten seconds. The round of that change must not pass for the login's.
    poll(|| {
        let changes = std::fs::read_to_string(node.data().join("registry.changes-0")).unwrap();
        changes.rfind(r#"{"Remove":{"Audit""#) > changes.rfind(r#"{"Put":{"Audit""#)
    });
    poll(|| get(node, "/ftpaccounts/id/1")["lastLoginAt"].is_i64());
    wait_until_saved(node);

    bucket.refuse(|key, _| matches!(Saved::by(key), Some(Saved::Files | Saved::Member)));
    let rounds = bucket.registry_rounds();
    assert!(Ftp::connect(node).try_password("bob", created.json()["password"].as_str().unwrap()));
    let Office {
        node,
        bucket: _bucket,
    } = office.lose_when(|bucket| bucket.registry_rounds() > rounds);
    let passwords = get(&node, "/ftpaccounts/id/1/passwords");
    assert!(passwords["items"][0]["lastUsedAt"].is_i64(), "{passwords}");
    assert_eq!(get(&node, "/ftpaccounts/id/1")["enabled"], true);
}
