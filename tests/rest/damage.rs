//! Tests of damaged data directories.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use filegrid_harness::{Server, blobs, failed_start, node_command, poll, random_bytes};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// Returns the files below a directory that are not empty.
fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else if path.metadata().unwrap().len() > 0 {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// Flips a bit at `tenths` tenths of the used part of a file.
fn flip_bit(path: &Path, tenths: usize) {
    let mut bytes = std::fs::read(path).unwrap();
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    bytes[used * tenths / 10] ^= 1;
    std::fs::write(path, bytes).unwrap();
}

/// Starts a server and makes it recycle segments, so that the log alone no longer has all changes.
fn server() -> Server {
    let server = Server::start_with(&[("log_segment_mib", "8")]);
    server.put("/small", b"small");
    server.put("/large", &random_bytes(600_000, 1));
    let copy = server.data().join("tree.copy");
    // Overwritten files produce garbage, which makes a copy of the tree worthwhile.
    poll(|| {
        for number in 0..40 {
            server.put(&format!("/garbage{}", number % 4), &random_bytes(100_000, number));
        }
        copy.metadata().unwrap().len() > 200
    });
    server.put("/last", b"last");
    server
}

fn has_all(server: &Server) {
    assert_eq!(server.get("/small").text(), "small");
    assert!(server.get("/large").body == random_bytes(600_000, 1));
    assert_eq!(server.get("/last").text(), "last");
    assert!(server.get("/garbage3").body == random_bytes(100_000, 39));
}

#[test]
#[ignore = "slow"]
fn a_lost_or_damaged_tree_is_rebuilt() {
    let mut server = server();
    server.allow_log("the local tree");
    server.allow_log("the log no longer has the changes");
    server.stop_in_order();
    std::fs::remove_dir_all(server.data().join("tree")).unwrap();
    server.start_again();
    has_all(&server);
    for tenths in 1..10 {
        server.stop_in_order();
        for path in files(&server.data().join("tree")) {
            flip_bit(&path, tenths);
        }
        server.start_again();
        has_all(&server);
    }
}

#[test]
#[ignore = "slow"]
fn complete_logs_replace_a_missing_tree_and_its_copy() {
    let mut server = Server::start();
    server.allow_log("the log no longer has the changes");
    server.put("/a", b"a");
    server.stop_in_order();
    std::fs::remove_dir_all(server.data().join("tree")).unwrap();
    std::fs::remove_file(server.data().join("tree.copy")).unwrap();
    server.start_again();
    assert_eq!(server.get("/a").text(), "a");
}

#[test]
#[ignore = "slow"]
fn a_start_that_fails_while_it_creates_the_tree_can_be_repeated() {
    let mut server = Server::start();
    server.allow_log("the log no longer has the changes");
    server.put("/a", b"a");
    server.stop_in_order();
    std::fs::remove_dir_all(server.data().join("tree")).unwrap();
    std::fs::remove_file(server.data().join("tree.copy")).unwrap();
    // The journal of a new tree is longer than this limit.
    let failed = failed_start(&node_command(server.data()), "-f 1000");
    let errors = String::from_utf8_lossy(&failed.stderr);
    assert!(errors.contains("cannot use the local tree"), "{errors}");
    server.start_again();
    assert_eq!(server.get("/a").text(), "a");
}

#[test]
#[ignore = "slow"]
fn a_missing_tree_and_copy_are_named_and_can_be_put_back() {
    let mut server = server();
    server.allow_log("the local tree");
    server.allow_log("the log no longer has the changes");
    let data = server.data().to_owned();
    // Only then does the log lack changes.
    let first_blocks = || {
        let segments = ["shard-00/log", "shard-01/log"]
            .into_iter()
            .flat_map(|log| std::fs::read_dir(data.join(log)).unwrap());
        let segments = segments.flatten().map(|entry| entry.path());
        let read = |path: PathBuf| {
            let mut block = [0; 64];
            std::fs::File::open(path)
                .and_then(|mut file| file.read_exact(&mut block))
                .ok()?;
            (block != [0; 64]).then_some(block)
        };
        segments.filter_map(read).collect::<Vec<_>>()
    };
    let before = first_blocks();
    poll(|| {
        for number in 0..40 {
            server.put("/overwritten", &random_bytes(100_000, number));
        }
        let now = first_blocks();
        before.iter().any(|block| !now.contains(block))
    });
    server.stop_in_order();
    let (tree, copy, saved) = (
        data.join("tree"),
        data.join("tree.copy"),
        data.with_extension("saved"),
    );
    std::fs::remove_dir_all(&tree).unwrap();
    std::fs::rename(&copy, &saved).unwrap();
    for _ in 0..2 {
        let output = failed_start(&node_command(&data), "");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(errors.contains("tree.copy are missing"), "{errors}");
        assert!(!tree.exists() && !copy.exists());
    }
    std::fs::rename(&saved, &copy).unwrap();
    server.start_again();
    has_all(&server);
}

#[test]
#[ignore = "slow"]
fn a_damaged_metadata_member_is_replaced() {
    let mut server = server();
    server.allow_log("embedded metadata member is damaged");
    server.allow_log("the metadata cluster has lost its registry");
    server.allow_log("the log no longer has the changes");
    server.stop_in_order();
    for path in files(&server.data().join("meta")) {
        std::fs::write(path, random_bytes(5000, 1)).unwrap();
    }
    server.start_again();
    has_all(&server);
    server.put("/new", b"new");
    // The new member gets the old rows after the changes that the log still has.
    poll(|| server.tree().contains(&"/last".to_owned()));
    assert!(server.data().join("meta.damaged").exists());
}

#[test]
#[ignore = "slow"]
fn one_wrong_bit_in_any_file_of_the_tree_is_survived() {
    let mut server = server();
    server.allow_log("the local tree");
    let count = files(&server.data().join("tree")).len();
    for number in 0..count {
        server.stop_in_order();
        if let Some(path) = files(&server.data().join("tree")).get(number) {
            flip_bit(path, 5);
        }
        server.start_again();
        has_all(&server);
    }
}

#[test]
#[ignore = "slow"]
fn a_missing_segment_is_named_and_can_be_put_back() {
    let mut server = Server::start();
    server.expect_log("a segment of the log is missing");
    server.put("/a", b"only in one segment");
    server.stop_and_restart();
    server.put("/b", b"b");
    server.stop_in_order();
    let mut segments = files(server.data());
    segments.retain(|path| {
        path.extension().is_some_and(|extension| extension == "seg")
            && !path.starts_with(server.data().join("meta"))
    });
    let has_file = |path: &&PathBuf| {
        let mut start = vec![0; 1 << 16];
        std::fs::File::open(path).unwrap().read_exact(&mut start).unwrap();
        start.windows(19).any(|bytes| bytes == b"only in one segment")
    };
    let (segment, saved) = (
        segments.iter().find(has_file).unwrap(),
        server.data().with_extension("saved"),
    );
    // The others end inside a block, like those of an interrupted copy.
    for other in segments.iter().filter(|other| *other != segment) {
        let file = std::fs::File::options().write(true).open(other).unwrap();
        file.set_len(file.metadata().unwrap().len() - 1000).unwrap();
    }
    std::fs::rename(segment, &saved).unwrap();
    server.start_again();
    server.allow_log(segment.file_name().unwrap().to_str().unwrap());
    server.put("/c", b"c");
    server.stop_in_order();
    assert!(!segment.exists());
    std::fs::rename(&saved, segment).unwrap();
    server.start_again();
    assert_eq!(server.get("/a").text(), "only in one segment");
    assert_eq!(server.get("/c").text(), "c");
}

#[test]
#[ignore = "slow"]
fn files_of_other_programs_do_not_stop_the_removal_of_orphans() {
    let mut server = Server::start();
    server.put("/large", &random_bytes(600_000, 1));
    server.stop_in_order();
    let blob = blobs(server.data()).remove(0);
    let orphan = blob.with_file_name("1".repeat(32));
    std::fs::write(&orphan, b"orphan").unwrap();
    // The order of a directory is unknown, so some of them come first.
    for number in 0..50 {
        std::fs::write(
            blob.parent().unwrap().with_file_name(format!(".stray{number}")),
            b"",
        )
        .unwrap();
    }
    server.start_again();
    poll(|| !orphan.exists());
    assert!(server.get("/large").body == random_bytes(600_000, 1));
}

#[test]
fn a_file_beyond_the_size_limit_of_the_process_fails_alone() {
    let mut server = Server::start();
    server.allow_log("File too large");
    let limit = Rlimit {
        current: Some(9 << 20),
        maximum: None,
    };
    prlimit(Pid::from_raw(server.pid().cast_signed()), Resource::Fsize, limit).unwrap();
    let large = vec![1; 10 << 20];
    // The node may close the connection before it has all bytes.
    let mut connection = std::net::TcpStream::connect(("127.0.0.1", server.port_of("http"))).unwrap();
    let request = filegrid_harness::request(&server.token, "PUT", "/dav/large", &[], &large);
    let _ = std::io::Write::write_all(&mut connection, &request);
    poll(|| server.log().contains("File too large"));
    assert_eq!(server.get("/large").status, 404);
}
