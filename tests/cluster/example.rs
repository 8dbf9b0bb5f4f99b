//! Tests of `tools/example/run`, which starts three members and two nodes as separate processes.

use filegrid_harness::example_cluster::{ExampleCluster, curl, tokens};
use filegrid_harness::{built_programs, poll, ports};

#[test]
#[ignore = "needs curl"]
fn the_example_runs_and_goes_on_where_it_was() {
    let directory = tempfile::tempdir().unwrap();
    let (port, programs) = (ports::reserve(), built_programs::directory());
    let at = |number: u16, path: &str| format!("http://127.0.0.1:{}{path}", port + 10 * number + 1);
    let example = ExampleCluster::start(directory.path(), port, programs, 2);
    let all = tokens(&example, port);
    for (token, number) in all.iter().zip(1..) {
        let file = format!("f=@{};filename=a", env!("CARGO_MANIFEST_PATH"));
        let done = curl(&[&at(number, "/api/upload"), "-H", token, "-F", &file]);
        assert!(done.contains("\"OK\""), "{done}");
    }
    // Both nodes return the tree of either association, because it comes from the cluster.
    for token in &all {
        for number in 1..3 {
            poll(|| curl(&[&at(number, "/api/list/tree"), "-H", token, "--json", "{}"]).contains("\"/a\""));
        }
    }
    let before: Vec<_> = example.all("AccessKey").iter().map(ToString::to_string).collect();
    drop(example);
    // All processes have stopped: their ports and data are free again.
    let example = ExampleCluster::start(directory.path(), port, programs, 2);
    assert_eq!(example.all("AccessKey"), before);
    let token = &tokens(&example, port)[1];
    poll(|| curl(&[&at(2, "/api/list/tree"), "-H", token, "--json", "{}"]).contains("\"/a\""));
}
