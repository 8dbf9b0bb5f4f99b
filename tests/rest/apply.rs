//! Tests of the programs that apply configurations: `filegridctl apply` and OpenTofu.

use std::path::Path;
use std::process::{Command, Output};

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::scripts::page;
use filegrid_harness::{Server, built_programs};
use serde_json::{Value, json};

use super::configurations::{get, server};

const TOML: &str = r#"
[accounts.anna]
accessRights = "RW"
chroot = "/anna"
password = "${ANNA}"
description = "costs $${5}"

[webhooks.erp]
url = "http://127.0.0.1:9/erp"
enabled = false
"#;

/// Runs `filegridctl apply` for a file with this name and content.
fn apply(server: &Server, name: &str, content: &str, options: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(name), content).unwrap();
    let mut command = Command::new(built_programs::directory().join("filegridctl"));
    command
        .current_dir(directory.path())
        .args(["apply", name])
        .args(options);
    command.args(["--server", &format!("http://127.0.0.1:{}", server.port)]);
    let names = ["ASSOCIATION", "ACCESS", "SECRET"].map(|name| format!("FILEGRIDCTL_{name}_KEY"));
    command
        .envs(names.iter().zip(server.keys()))
        .env("ANNA", "a \"long\" password");
    run(&mut command)
}

/// Returns the exit status, and both outputs.
fn result(output: &Output) -> (i32, String) {
    let text = [output.stdout.as_slice(), &output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(text).unwrap())
}

#[test]
#[ignore = "slow"]
fn a_file_is_planned_applied_and_pruned() {
    let server = server();
    let planned = result(&apply(&server, "main.toml", TOML, &["--dry-run"]));
    assert_eq!(
        planned,
        (
            3,
            "would create accounts/anna\nwould create webhooks/erp\n".to_owned()
        )
    );
    let (status, text) = result(&apply(&server, "main.toml", TOML, &[]));
    assert_eq!(status, 0);
    assert!(
        text.starts_with("created accounts/anna\ncreated webhooks/erp\n  secret: whsec_"),
        "{text}"
    );
    let login = json!({"username": "anna", "password": "a \"long\" password"});
    assert_eq!(server.json("", "/apiaccess/login", &login).status, 200);
    let mut present = get(&server, "/configurations/main");
    assert_eq!(present["accounts"]["anna"]["description"], "costs ${5}");
    assert_eq!(
        result(&apply(&server, "main.toml", TOML, &["--dry-run"])),
        (0, "no changes\n".to_owned())
    );

    present["accounts"]["anna"]["description"] = "free".into();
    let fewer = json!({"accounts": present["accounts"]}).to_string();
    let (status, text) = result(&apply(&server, "other.json", &fewer, &["--name", "main"]));
    assert!(
        status == 1 && text.contains("/webhooks/erp") && text.contains("prune"),
        "{text}"
    );
    let pruned = assert_success(&apply(&server, "main.json", &fewer, &["--prune", "--json"]));
    let pruned: Value = serde_json::from_str(&pruned).unwrap();
    assert_eq!(
        (&pruned["changed"][0]["fields"], &pruned["deleted"][0]["name"]),
        (&json!(["description"]), &json!("erp"))
    );
}

#[test]
fn faults_of_a_file_are_named_without_its_secrets() {
    let server = server();
    let two = r#"{"accounts": {"a": {"accessRights": "X", "password": "hidden"}}, "jobs": {}}"#;
    for (name, content, expected) in [
        (
            "a.toml",
            "[accounts.a]\npassword = hidden",
            "cannot parse a.toml: line 2",
        ),
        ("a.toml", "\n", "the file is empty"),
        (
            "a.toml",
            "[accounts.a]\npassword = 'hidden${UNSET}'",
            "/accounts/a/password: the variable UNSET is not set",
        ),
        (
            "a.json",
            two,
            "it has 2 faults\n  /accounts/a/accessRights: expected one of",
        ),
    ] {
        let (status, text) = result(&apply(&server, name, content, &["--prune"]));
        assert!(
            status == 1 && text.contains(expected) && !text.contains("hidden"),
            "{text}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_repeated_name_is_refused() {
    let server = server();
    let account = json!({"accessRights": "RO", "chroot": "/a", "password": "a long secret"});
    for (document, name) in [
        (
            format!(r#"{{"accounts": {{"a": {account}, "a": {account}}}}}"#),
            "accounts.a",
        ),
        (
            format!(r#"{{"accounts": {{"a": {account}}}, "accounts": {{"b": {account}}}}}"#),
            "accounts",
        ),
    ] {
        let (status, text) = result(&apply(&server, "main.json", &document, &[]));
        assert!(status == 1 && text.contains("only once at line 1"), "{text}");
        let fields = [("Content-Type", "application/json")];
        let response = server.request(
            &server.token,
            "PUT",
            "/configurations/main",
            &fields,
            document.as_bytes(),
        );
        let (status, text) = (response.status, response.text());
        assert!(
            status == 400 && text.contains(&format!("{name}: expected this name only once")),
            "{text}"
        );
    }
}

/// Returns the module that the guide shows, with the provider that conda-forge has installed.
fn opentofu_module(server: &Server) -> String {
    let page = page("../guides/configure-as-code.md");
    let (_, rest) = page.split_once("```hcl\n").unwrap();
    let (module, _) = rest.split_once("```").unwrap();
    let module = module.replace(
        "http://127.0.0.1:8080",
        &format!("http://127.0.0.1:{}", server.port),
    );
    module.replace("Mastercard/restapi", "registry.terraform.io/hashicorp/restapi")
}

#[test]
#[ignore = "needs tofu"]
fn the_second_plan_of_opentofu_is_empty() {
    let (server, directory) = (server(), tempfile::tempdir().unwrap());
    std::fs::write(directory.path().join("main.tf"), opentofu_module(&server)).unwrap();
    let tofu = |password: &str, arguments: &[&str]| {
        let mut command = Command::new("tofu");
        command
            .current_dir(directory.path())
            .args(arguments)
            .args(["-no-color", "-input=false"]);
        command
            .env("TF_VAR_token", &server.token)
            .env("TF_VAR_acme_password", password);
        result(&run(command
            .env("NO_PROXY", "127.0.0.1")
            .env("HOME", directory.path())))
    };
    let expect = |status: i32, password: &str, arguments: &[&str]| {
        let (found, text) = tofu(password, arguments);
        assert_eq!(found, status, "{arguments:?}: {text}");
    };
    let can_log_in = |password: &str| {
        let login = json!({"username": "acme", "password": password});
        server.json("", "/apiaccess/login", &login).status == 200
    };
    // The provider lies beside the program, so nothing is downloaded.
    let path = std::env::var_os("PATH").unwrap();
    let programs = std::env::split_paths(&path).find(|programs| programs.join("tofu").exists());
    let plugins = Path::new(&programs.unwrap()).join("../plugins");
    let (plan, apply) = (["plan", "-detailed-exitcode"], ["apply", "-auto-approve"]);
    expect(
        0,
        "first password",
        &["init", &format!("-plugin-dir={}", plugins.display())],
    );
    expect(0, "first password", &apply);
    assert!(can_log_in("first password"));
    expect(0, "first password", &plan);

    let by_hand = json!({"Id": 1, "Chroot": "/elsewhere"}).to_string();
    assert_eq!(
        server
            .request(&server.token, "PATCH", "/ftpaccounts", &[], by_hand.as_bytes())
            .status,
        200
    );
    expect(2, "first password", &plan);
    expect(0, "first password", &apply);
    assert_eq!(get(&server, "/ftpaccounts")[0]["chroot"], "/partners/acme");
    expect(2, "second password", &plan);
    expect(0, "second password", &apply);
    assert!(can_log_in("second password"));
    expect(0, "second password", &plan);

    let module = opentofu_module(&server);
    let short: Vec<_> = module.lines().filter(|line| !line.contains("rsaKey")).collect();
    let short = short
        .join("\n")
        .replace("  data =", "  ignore_server_additions = true\n  data =");
    std::fs::write(directory.path().join("main.tf"), short).unwrap();
    expect(0, "second password", &apply);
    expect(0, "second password", &plan);
    expect(0, "second password", &["destroy", "-auto-approve"]);
    assert_eq!(get(&server, "/ftpaccounts"), json!([]));
}
