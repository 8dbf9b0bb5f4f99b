//! Tests of pulls to disks that are full, ignore case, or have private files.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Command;

use filegrid_harness::Server;
use filegrid_harness::process::{Mounted, assert_success, run};
use serde_json::json;

use super::{MIB, Machine, delete, local_paths, write_all};

fn mount(machine: &Machine, arguments: &[&str]) -> Mounted {
    fs::create_dir(&machine.copy).unwrap();
    assert_success(&run(Command::new("mount").args(arguments).arg(&machine.copy)));
    Mounted(machine.copy.clone())
}

#[test]
fn a_replaced_file_keeps_its_mode() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let files = [
        ("private", 9, 0o600),
        ("program", 9, 0o750),
        ("large", 2 * MIB, 0o400),
    ];
    for (name, size, mode) in files {
        server.put(&format!("/old/{name}"), &vec![0; size]);
        write_all(&machine.copy, &[name]);
        fs::set_permissions(machine.copy.join(name), Permissions::from_mode(mode)).unwrap();
    }
    machine.pull(&[]);
    for (name, size, mode) in files {
        let file = fs::metadata(machine.copy.join(name)).unwrap();
        assert_eq!((file.len(), file.mode() & 0o777), (size as u64, mode));
    }
}

#[test]
#[ignore = "needs root"]
fn a_full_disk_keeps_its_last_copy_and_no_parts() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let _disk = mount(&machine, &["-t", "tmpfs", "-o", "size=1m", "none"]);
    server.put("/old/monday", b"1");
    drop(machine.follow(&["--delete"]));
    delete(&server, "/old/monday");
    server.put("/old/tuesday", &vec![1; 17 * MIB]);
    let words = ["pull", "/old", "copy", "--delete", "--follow"];
    for words in [&words[..4], &words] {
        assert!(machine.fail(words).contains("No space"));
        assert_eq!(local_paths(&machine.copy), ["/monday"]);
    }
    delete(&server, "/old/tuesday");
    for name in ["a", "b", "c", "d"] {
        server.put(&format!("/old/{name}"), &vec![1; 400_000]);
    }
    assert!(machine.fail(&words[..4]).contains("No space"));
    assert_eq!(local_paths(&machine.copy), ["/a", "/b", "/monday"]);
}

#[test]
#[ignore = "needs root, loop, fuse, mkfs.exfat, mount.exfat-fuse"]
fn a_disk_without_case_loses_no_file_to_another_spelling() {
    let server = Server::start();
    let machine = Machine::new(&server);
    let image = machine.source.join("image");
    File::create(&image).unwrap().set_len(8 << 20).unwrap();
    assert_success(&run(Command::new("mkfs.exfat").arg(&image)));
    let _disk = mount(
        &machine,
        &["-t", "exfat-fuse", "-o", "loop", image.to_str().unwrap()],
    );
    let rename = |from, to| server.call("/api/move", json!({"Movelist": [{"from": from, "to": to}]}));
    write_all(&machine.source, &["reports/a"]);
    machine.push(&["--exclude=image"]);
    machine.pull(&[]);
    assert_eq!(machine.pull(&[])["unchanged"]["files"], 1);
    for (from, to) in [("/old/reports", "/old/Reports"), ("/old/Reports", "/old/rEports")] {
        rename(from, to);
        assert_eq!(machine.pull(&["--delete", "--dry-run"])["onlyLocal"], 0);
        assert_eq!(machine.pull(&["--delete"])["leftOutCount"], 0);
        assert_eq!(local_paths(&machine.copy), [&to[4..], &format!("{}/a", &to[4..])]);
    }

    server.put("/old/Bill", b"first");
    server.put("/old/bill", b"second");
    for _ in 0..2 {
        super::assert_left_out(&machine.pull(&["--delete"]), "/bill", "from /Bill");
    }
    let follower = machine.follow(&["--delete"]);
    server.put("/old/bill", b"third");
    machine.wait_for_follower(&server);
    delete(&server, "/old/bill");
    rename("/old/rEports/a", "/old/rEports/A");
    machine.wait_for_follower(&server);
    drop(follower);
    assert_eq!(fs::read(machine.copy.join("Bill")).unwrap(), b"first");
    assert_eq!(local_paths(&machine.copy.join("rEports")), ["/A"]);
}
