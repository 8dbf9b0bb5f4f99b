//! Bucket mirrors through which partners and a program exchange files.

use std::sync::{Arc, Mutex};

use filegrid_harness::limits::set_limits;
use filegrid_harness::sftp::{APPEND, CREATE, NAME, OK, PUT, Sftp, WRITE, account};
use filegrid_harness::{poll, poll_eq, until};
use filegrid_test_s3::{Request, refuse};
use serde_json::{Value, json};

use super::FaultyStore;
use super::buckets::Site;
use crate::targets::mirrors::{get, node, wait_until_current};

type Taken = Arc<Mutex<Vec<String>>>;

impl Site {
    /// Lets a program take each object at the moment of its arrival. `fault` may answer a request first.
    fn take_objects(&self, mut fault: impl FnMut(&Request) -> Option<Vec<u8>> + Send + 'static) -> Taken {
        let taken = Taken::default();
        let list = Arc::clone(&taken);
        self.s3.fail(move |store, request, body| {
            let name = request
                .key
                .strip_prefix("p/")
                .filter(|_| request.method == "PUT")?;
            if let Some(response) = fault(request) {
                return Some(Ok(response));
            }
            let response = store.respond(request, body);
            store.remove(&request.key).unwrap();
            list.lock()
                .unwrap()
                .push(format!("{name}={}", String::from_utf8_lossy(body)));
            Some(response)
        });
        taken
    }

    /// Waits for a whole listing that begins after this call, and for its results.
    fn refresh(&self) {
        for _ in 0..2 {
            let before = self.status()["refreshedAt"].take();
            self.post("refresh", &json!({}));
            poll(|| self.status()["refreshedAt"] != before);
        }
        wait_until_current(&self.node, &self.mirror);
    }

    fn files(&self) -> Vec<String> {
        let mut paths = self.node.tree();
        paths.retain(|path| path.starts_with("/b/") && path.contains('.'));
        paths
    }

    fn reports(&self) -> Vec<Value> {
        let history = get(&self.node, "/history?types=transfer.failed");
        let items = history["items"].as_array().unwrap();
        items.iter().map(|item| item["data"].clone()).collect()
    }

    fn has_waiting_marker(&self) -> bool {
        let missing = get(&self.node, &format!("{}/missing", self.mirror));
        missing.to_string().contains("is a marker")
    }

    fn faults(&self) -> Vec<Value> {
        let faults = self.status()["health"]["faults"].take();
        faults
            .as_array()
            .unwrap()
            .iter()
            .map(|fault| fault["stage"].clone())
            .collect()
    }
}

fn denied() -> Vec<u8> {
    refuse("403 Forbidden", "AccessDenied")
}

#[test]
#[ignore = "slow"]
fn a_file_that_waits_during_a_restart_is_taken_once_and_without_a_warning() {
    let mut site = Site::start(node(), &[]);
    site.take_objects(|_| Some(denied()));
    site.node.put("/b/pay.xml", b"1");
    poll(|| site.faults().contains(&json!("write")));
    site.node.stop_in_order();
    let taken = site.take_objects(|_| None);
    site.node.start_again();
    poll_eq!(taken.lock().unwrap().len(), 1);
    site.refresh();
    assert_eq!(*taken.lock().unwrap(), ["pay.xml=1"]);
    assert_eq!((site.files(), site.reports()), (vec![], vec![]));
}

#[test]
#[ignore = "slow"]
fn an_unanswered_upload_is_repeated_once_and_the_history_says_so() {
    let site = Site::start(node(), &[]);
    let mut lost = Some(refuse("504 Gateway Timeout", "Timeout"));
    let taken = site.take_objects(move |_| lost.take());
    for (count, content) in [(1, b"1"), (2, b"2")] {
        site.node.put("/b/pay.xml", content);
        poll_eq!(taken.lock().unwrap().len(), count);
        site.refresh();
    }
    assert_eq!(*taken.lock().unwrap(), ["pay.xml=1", "pay.xml=2"]);
    let [report] = &site.reports()[..] else {
        panic!("{:?}", site.reports())
    };
    assert_eq!(
        [&report["code"], &report["path"], &report["actor"]["kind"]],
        ["repeated", "/b/pay.xml", "mirror"]
    );
}

#[test]
#[ignore = "slow"]
fn any_number_of_files_leaves_on_either_side_unless_there_is_no_bin() {
    let site = Site::start(node(), &[]);
    let names = Vec::from_iter((0..120).map(|number| format!("b/{number}.xml")));
    let upload_all = || {
        let files = Vec::from_iter(names.iter().map(|name| (&**name, &**name, &b"1"[..])));
        assert_eq!(site.node.upload(&files, None).status, 200);
        wait_until_current(&site.node, &site.mirror);
    };
    upload_all();
    site.node.call("/api/delete", json!({"Filelist": ["/b"]}));
    poll_eq!(site.s3.store.count_objects("p/"), 0);

    site.take_objects(|_| None);
    upload_all();
    site.refresh();
    assert_eq!(site.files(), [""; 0]);

    set_limits(&site.node, None, &json!({"binDays": 0}));
    upload_all();
    site.post("refresh", &json!({}));
    poll(|| site.faults().contains(&json!("removals")));
}

#[test]
#[ignore = "slow"]
fn a_file_in_pieces_arrives_whole_and_before_its_marker() {
    let site = Site::start(node(), &[]);
    let taken = site.take_objects(|_| None);
    account(&site.node, NAME, "/b", "RW");
    let mut sftp = Sftp::start(&site.node);
    let mut open = sftp.open("/orders.csv", WRITE | CREATE | APPEND);
    for at in 0..3 {
        assert_eq!([sftp.write(&open, at, b"1"), sftp.close(&open)], [OK; 2]);
        open = sftp.open("/orders.csv", WRITE | APPEND);
    }
    site.node.put("/b/_SUCCESS", b"3");
    site.node.put("/b/other.csv", b"2");
    poll_eq!(taken.lock().unwrap().clone(), ["other.csv=2"]);
    sftp.close(&open);
    poll_eq!(
        taken.lock().unwrap().clone(),
        ["other.csv=2", "orders.csv=111", "_SUCCESS=3"]
    );
}

#[test]
#[ignore = "slow"]
fn a_marker_waits_for_a_file_that_its_client_closes_in_the_background() {
    let site = Site::start(node(), &[]);
    site.take_objects(|request| (request.key == "p/a.csv").then(denied));
    account(&site.node, NAME, "/b", "RW");
    let mut sftp = Sftp::start(&site.node);
    let open = sftp.open("/a.csv", PUT);
    assert_eq!(sftp.write(&open, 0, b"1"), OK);
    sftp.put("/a.csv.done", b"2");
    assert_eq!(sftp.close(&open), OK);
    poll(|| site.has_waiting_marker());
}

#[test]
#[ignore = "slow"]
fn files_that_went_to_a_wrong_bucket_do_not_count_as_taken_from_the_right_one() {
    let site = Site::start(node(), &[]);
    let wrong = FaultyStore::s3();
    let target = format!(
        "/targets/{}",
        get(&site.node, &site.mirror)["target"].as_str().unwrap()
    );
    let point_at = |fields: &Value| {
        let changed = site.node.ask(&site.node.token, "PATCH", &target, fields);
        assert_eq!(changed.status, 200, "{}", changed.text());
    };
    point_at(&wrong.target);
    poll_eq!(wrong.store.count_objects(".filegrid/mirrors"), 1);
    site.node.put("/b/pay.xml", b"1");
    wait_until_current(&site.node, &site.mirror);
    point_at(&site.s3.target);
    poll(|| site.faults().contains(&json!("removals")));
    site.post("verify", &json!({}));
    poll_eq!(site.object("pay.xml"), Some(b"1".to_vec()));
}

#[test]
#[ignore = "slow"]
fn a_refused_file_holds_back_only_the_markers_above_it() {
    let site = Site::start(node(), &[]);
    let taken = site.take_objects(|request| (request.key == "p/a/deep/pay.xml").then(denied));
    for path in ["a/deep/pay.xml", "a/pay.done", "z/pay.done"] {
        site.node.put(&format!("/b/{path}"), b"");
    }
    poll(|| site.has_waiting_marker() && taken.lock().unwrap().len() == 1);
    assert_eq!(*taken.lock().unwrap(), ["z/pay.done="]);
    site.node
        .call("/api/delete", json!({"Filelist": ["/b/a/deep/pay.xml"]}));
    poll_eq!(taken.lock().unwrap().clone(), ["z/pay.done=", "a/pay.done="]);
}

#[test]
#[ignore = "slow"]
fn a_version_that_is_replaced_before_it_is_sent_is_in_the_bin_and_reported() {
    let site = Site::start(node(), &[]);
    // The bin also keeps a sent version until the mirror has stored its arrival, which the status does not await.
    // A second step for a path does, and all earlier arrivals are stored with it.
    for path in ["/b/pay.xml", "/b/later.xml", "/b/later.xml"] {
        site.node.put(path, b"sent");
        wait_until_current(&site.node, &site.mirror);
    }
    site.node.empty_bin();
    site.take_objects(|_| Some(denied()));
    site.node.put("/b/pay.xml", b"replaced");
    site.node.put("/b/pay.xml", b"new");
    poll_eq!(site.reports().len(), 1);
    let report = site.reports().remove(0);
    assert_eq!(
        json!([
            report["code"],
            report["path"],
            report["count"],
            report["lostCount"]
        ]),
        json!(["superseded", "/b/pay.xml", 1, 0])
    );
    let bin = get(&site.node, "/bin")["items"].take();
    assert_eq!(
        json!([bin[0]["size"], bin[0]["superseded"], bin[1]]),
        json!([8, true, null])
    );
}

#[test]
#[ignore = "slow"]
fn a_version_that_is_deleted_before_it_is_sent_is_reported_too() {
    let site = Site::start(node(), &[]);
    site.node.put("/b/sent.xml", b"sent");
    wait_until_current(&site.node, &site.mirror);
    site.take_objects(|_| Some(denied()));
    site.node.put("/b/pay.xml", b"unsent");
    site.node
        .call("/api/delete", json!({"Filelist": ["/b/sent.xml", "/b/pay.xml"]}));
    poll_eq!(site.reports().len(), 1);
    let report = site.reports().remove(0);
    assert_eq!(
        json!([report["code"], report["path"], report["lostCount"]]),
        json!(["superseded", "/b/pay.xml", 0])
    );
}

#[test]
#[ignore = "slow"]
fn the_delete_of_a_marker_does_not_show_the_next_one_before_its_files() {
    let site = Site::start(node(), &[("1.xml", b"1"), ("batch.done", b"1")]);
    site.refresh();
    for key in ["p/2.xml", "p/batch.done"] {
        site.s3.store.insert(key, b"2").unwrap();
    }
    site.node
        .call("/api/delete", json!({"Filelist": ["/b/1.xml", "/b/batch.done"]}));
    poll(|| site.s3.store.content("p/1.xml").is_none());
    wait_until_current(&site.node, &site.mirror);
    assert_ne!(site.files(), ["/b/batch.done"]);
    site.refresh();
    assert_eq!(site.files(), ["/b/2.xml", "/b/batch.done"]);
    assert_eq!(site.node.get("/b/batch.done").text(), "2");
}

#[test]
#[ignore = "slow"]
fn an_object_that_is_written_again_is_a_new_version_but_our_own_write_is_none() {
    let site = Site::start(node(), &[("pay.done", b"")]);
    site.node.put("/b/own.xml", b"1");
    wait_until_current(&site.node, &site.mirror);
    let replaced = || get(&site.node, "/history?types=file.replaced")["items"].take();
    // Times have seconds.
    poll(|| {
        site.s3.store.insert("p/pay.done", b"").unwrap();
        site.refresh();
        !replaced()[0].is_null()
    });
    site.refresh();
    assert_eq!(
        json!([replaced()[0]["subject"], replaced()[1]]),
        json!(["/b/pay.done", null])
    );
}

#[test]
#[ignore = "slow"]
fn a_refused_copy_for_the_bin_blocks_no_upload() {
    let site = Site::start(node(), &[("prices.csv", b"monday")]);
    site.s3
        .fail(|_, request, _| request.field("x-amz-copy-source").map(|_| Ok(denied())));
    site.node
        .call("/api/delete", json!({"Filelist": ["/b/prices.csv"]}));
    site.node.put("/b/prices.csv", b"tuesday");
    poll_eq!(site.object("prices.csv"), Some(b"tuesday".to_vec()));
    let id = get(&site.node, "/bin")["items"][0]["id"].take();
    let route = format!("/bin/{}/restore", id.as_str().unwrap());
    site.node.call(&route, json!({"to": "/old.csv"}));
    assert_eq!(site.node.get("/old.csv").text(), "monday");
}

#[test]
#[ignore = "slow"]
fn a_lost_right_to_write_is_a_fault_and_uploads_wait() {
    let mut site = Site::start(node(), &[]);
    site.node.put("/b/1.xml", b"1");
    wait_until_current(&site.node, &site.mirror);
    site.s3
        .fail(|_, request, _| (!matches!(&*request.method, "GET" | "HEAD")).then(|| Ok(denied())));
    site.node.stop_and_restart();
    poll_eq!(site.faults(), [json!("write")]);
    site.node.put("/b/2.xml", b"2");
    site.s3.store.insert("p/3.xml", b"3").unwrap();
    site.post("refresh", &json!({}));
    until(200, || site.node.get("/b/3.xml"));
    assert!(site.faults().contains(&json!("write")));
    site.s3.fail(|_, _, _| None);
    site.post("refresh", &json!({}));
    poll_eq!(site.object("2.xml"), Some(b"2".to_vec()));
    poll_eq!(site.state(), "working");
}

#[test]
#[ignore = "slow"]
fn freeing_the_disk_leaves_the_files_of_a_deleted_folder_that_are_only_in_the_bucket() {
    let mut site = Site::start(
        node(),
        &[("old/cached.mp4", b"1"), ("old/deep/uncached.pdf", b"22")],
    );
    site.node.get("/b/old/cached.mp4");
    poll_eq!(site.status()["cachedBytes"], 1);
    site.node.call("/api/delete", json!({"Filelist": ["/b/old"]}));
    poll_eq!(site.s3.store.count_objects("p/"), 0);
    let disk = rustix::fs::statvfs(site.node.data()).unwrap();
    let low_water_mib = ((disk.f_bavail * disk.f_frsize) >> 20) * 94 / 100;
    site.node.set("low_water_mib", &low_water_mib.to_string());
    site.node.stop_and_restart();
    site.node.wait_for_log("removed the oldest files from the bins");
    let entry = get(&site.node, "/bin")["items"][0].take();
    assert_eq!(json!([entry["path"], entry["size"]]), json!(["/b/old", 2]));
    assert_eq!(site.s3.store.count_objects(".filegrid/held"), 1);
}
