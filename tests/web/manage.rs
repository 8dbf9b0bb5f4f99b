//! Tests of the pages of an association's administrator.

use std::process::Command;

use filegrid_harness::Server;
use filegrid_harness::directory::{PERSON_PASSWORD, Slapd};
use filegrid_harness::process::{assert_success, run};

use super::{script, url};
use crate::targets::servers::TargetServer;

/// Runs one group of the checks in `manage.mjs`.
fn check(group: &str) {
    check_with(&mut script("manage.mjs"), group, "webhook");
}

/// Runs such a group, whose script lets this kind of job fail.
fn check_with(node: &mut Command, group: &str, failing: &'static str) {
    let mut server = Server::start_with(&[
        ("WEBHOOK_NETWORKS", "127.0.0.0/8"),
        ("TARGET_NETWORKS", "127.0.0.0/8"),
    ]);
    server.allow_log(failing);
    node.args([&url(&server, "http"), &url(&server, "admin")]);
    assert_success(&run(node.args([server.operator_token(), group])));
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn an_account_manages_accounts_and_keys_and_reads_the_history() {
    check("people");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn an_api_user_manages_accounts_and_keys_and_reads_the_history() {
    check("people-by-keys");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, ssh-keygen, npm:playwright-core, npm:axe-core"]
fn an_account_manages_webhooks_mirrors_and_retention() {
    check("automation");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, ssh-keygen, npm:playwright-core, npm:axe-core"]
fn an_api_user_manages_webhooks_mirrors_and_retention() {
    check("automation-by-keys");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, sftp, npm:playwright-core, npm:axe-core"]
fn an_exchange_is_set_up_by_the_pages_alone() {
    check("exchange");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, npm:playwright-core, npm:axe-core"]
fn the_pages_limit_a_partner_and_ask_before_rights_are_lost() {
    check("rights");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, minio, curl, npm:playwright-core, npm:axe-core"]
fn one_form_stores_a_folder_in_a_bucket() {
    let (mut node, store) = (script("manage.mjs"), TargetServer::minio());
    check_with(node.env("TARGET", store.target.to_string()), "bucket", "mirror");
}

#[test]
#[ignore = "needs node, chromium-headless-shell, slapd, npm:playwright-core, npm:axe-core"]
fn the_pages_import_partners_edit_their_role_and_add_a_directory() {
    let slapd = Slapd::start();
    slapd.add_people(&["dora"]);
    slapd.add_group("staff", &[Slapd::person("dora")]);
    let server = slapd.start_node(&[]);
    let mut node = script("manage.mjs");
    node.env("DIRECTORY", slapd.provider(&serde_json::Value::Null).to_string());
    node.env("PERSON_PASSWORD", PERSON_PASSWORD);
    node.args([
        &url(&server, "http"),
        &url(&server, "admin"),
        server.operator_token(),
        "roles",
    ]);
    assert_success(&run(&mut node));
}
