//! Tests of the commands for customers while no node runs.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Output};

use crate::{TestCluster, call, refusal};

/// Runs a command without a token, and with the certificate in a directory of the cluster.
fn run_as(world: &TestCluster, directory: &str, words: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_filegridctl"));
    command
        .env(
            "FILEGRIDCTL_TLS_CERTIFICATE",
            world.of(directory).join("certificate.pem"),
        )
        .env("FILEGRIDCTL_TLS_KEY", world.of(directory).join("key.pem"))
        .env("FILEGRIDCTL_CLUSTRE", "mistyped")
        .env("FULL_NAME", OsStr::from_bytes(b"M\xfcller"));
    command.arg("--config").arg(world.of("operator/filegridctl.toml"));
    command.args(words.split(' ')).output().unwrap()
}

#[test]
#[ignore = "slow"]
fn only_the_certificate_of_the_operator_manages_associations() {
    let world = TestCluster::start();
    world.admit_node(7);
    let config = world.of("operator/filegridctl.toml");
    let text = std::fs::read_to_string(&config).unwrap();
    let closed = &world.addresses[3];
    std::fs::write(
        &config,
        format!("plain_text = false\nadmin = \"{closed}\"\n{text}"),
    )
    .unwrap();
    let created = run_as(&world, "operator", "association create Acme --wait 0");
    assert!(created.status.success(), "{created:?}");
    assert!(String::from_utf8_lossy(&created.stderr).contains("did you mean FILEGRIDCTL_CLUSTER?"));

    let made = world.of("");
    assert!(
        call(&[
            "cluster",
            "certificate",
            "node",
            made.to_str().unwrap(),
            "0000000000000007"
        ])
        .status
        .success()
    );
    std::thread::scope(|scope| {
        for other in ["node-0000000000000007", "member-1"] {
            for words in ["--json association list", "--json node drain 0000000000000007"] {
                let world = &world;
                scope.spawn(move || {
                    let said = refusal(&run_as(world, other, words));
                    assert!(said.contains("cannot use the members"), "{said}");
                });
            }
        }
    });
    let listed = run_as(&world, "operator", "association list");
    assert!(
        String::from_utf8_lossy(&listed.stdout).ends_with(": Acme\n"),
        "{listed:?}"
    );
    world.stop();
}

#[test]
fn the_members_do_not_replace_a_node_that_a_variable_names() {
    let world = TestCluster::start();
    for token in ["", "op_other"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_filegridctl"));
        command.env("FILEGRIDCTL_ADMIN", &world.addresses[3]);
        command.env("FILEGRIDCTL_OPERATOR_TOKEN", token);
        command.arg("--config").arg(world.of("operator/filegridctl.toml"));
        let said = refusal(&command.args(["--json", "association", "list"]).output().unwrap());
        assert!(
            said.contains("operator_token") || said.contains("cannot reach"),
            "{said}"
        );
    }
    world.stop();
}
