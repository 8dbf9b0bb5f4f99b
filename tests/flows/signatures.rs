//! The steps `sign` and `verify`, and unusual messages and keys, with GnuPG as the partner.

use filegrid_harness::{Server, poll_eq, random_bytes};
use serde_json::{Value, json};

use super::flow::{Flow, send, wait_for_events};
use super::steps::{Bank, assert_refused, create_key, with_steps};

#[test]
#[ignore = "needs gpg"]
fn a_key_that_the_last_release_cannot_read_raises_the_cluster_version() {
    let mut server = Server::start();
    server.begin_at_version_0_5();
    let bank = Bank::new(&server, "never");
    bank.run("gpg --quick-generate-key modern brainpoolP256r1 sign never");
    for (name, is_new) in [("bank", false), ("modern", true)] {
        let armored = bank.run(&format!("gpg --armor --export {name}"));
        let key = create_key(&server, json!({"name": name, "armored": armored}));
        poll_eq!(server.is_at_version_0_6(), is_new);
        let changed = send(
            &server,
            "PATCH",
            &format!("/keys/{}", key["id"].as_str().unwrap()),
            &key,
        );
        assert_eq!(
            changed.json()["usesBrainpool"] == true,
            is_new,
            "{}",
            changed.text()
        );
    }
}

#[test]
#[ignore = "needs gpg"]
fn a_bank_verifies_each_format_of_a_signature() {
    let server = Server::start();
    let (bank, payment) = (Bank::new(&server, "never"), b"- 10 EUR\r\nend\r\n".repeat(50_000));
    let (own, _) = bank.exchange_keys(&server);
    let formats = [
        ("inline", false, "pay.pgp", "-o pay --decrypt pay.pgp"),
        ("inline", true, "pay.pgp", "-o pay --decrypt pay.pgp"),
        ("cleartext", false, "pay.asc", "-o pay --decrypt pay.asc"),
        ("detached", false, "pay pay.sig", "--verify pay.sig pay"),
        ("detached", true, "pay pay.asc", "--verify pay.asc pay"),
    ];
    for (index, (format, armor, results, command)) in formats.into_iter().enumerate() {
        let step = json!({"kind": "sign", "signer": own, "format": format, "armor": armor});
        let (from, to) = (format!("/in{index}"), format!("/out{index}"));
        Flow::create(
            &server,
            json!({"from": {"path": from}, "to": {"path": to}, "steps": [step]}),
        );
        server.put(&format!("{from}/pay"), &payment);
        wait_for_events(&server, "flow.succeeded", index + 1);
        bank.run("rm -f pay*");
        for name in results.split(' ') {
            bank.write(name, &server.get(&format!("{to}/{name}")).body);
        }
        assert!(
            bank.run(&format!("gpg --status-fd 1 {command}"))
                .contains("GOODSIG"),
            "{step}"
        );
        assert!(bank.read("pay") == payment, "{step}");
    }
    let key = format!("/keys/{}", own.as_str().unwrap());
    assert_eq!(send(&server, "DELETE", &key, &Value::Null).status, 409);
}

#[test]
#[ignore = "needs gpg"]
fn a_signed_statement_is_accepted_and_a_changed_one_is_not() {
    let server = Server::start();
    let (bank, statement) = (Bank::new(&server, "never"), random_bytes(2 << 20, 1));
    let (_, theirs) = bank.exchange_keys(&server);
    bank.write("a", &statement);
    bank.run("gpg --sign a; echo 10 EUR > b; gpg --clearsign b; sed 's/10 EUR/99 EUR/' b.asc > c.asc");
    let flow = Flow::create(
        &server,
        with_steps(json!([{"kind": "verify", "signers": [theirs]}])),
    );
    for name in ["a.gpg", "b.asc", "c.asc"] {
        server.put(&format!("/in/{name}"), &bank.read(name));
    }
    wait_for_events(&server, "flow.succeeded", 2);
    assert!(server.get("/out/a").body == statement);
    assert_eq!(server.get("/out/b").text(), "10 EUR\n");
    let job = flow.wait_for_job(&server, "failed");
    assert_eq!(job["step"], "verify");
    assert!(
        job["reason"].as_str().unwrap().contains("no valid signature"),
        "{job}"
    );
    assert_eq!(server.get("/out/c").status, 404);
}

#[test]
#[ignore = "needs gpg"]
fn a_message_for_the_primary_key_needs_a_permission() {
    let server = Server::start();
    let bank = Bank::new(&server, "never");
    // GnuPG writes such a message only while the primary key has the flag for encryption.
    bank.run("gpg --faked-system-time=20240101T000000 --quick-generate-key acme rsa2048 sign,encr never");
    bank.run("echo statement | gpg -o a.pgp --encrypt -r acme");
    bank.run("printf 'change-usage\\nE\\nQ\\nsave\\n' | gpg --command-fd 0 --expert --edit-key acme");
    let fingerprint = bank.run("gpg --with-colons --list-keys acme | grep ^fpr | cut -d: -f10");
    bank.run(&format!(
        "gpg --quick-add-key {} cv25519 encr never",
        fingerprint.trim()
    ));
    let armored = bank.run("gpg --armor --export-secret-keys acme");
    let key = create_key(
        &server,
        json!({"name": "acme", "armored": armored, "passphrase": "geheim"}),
    );
    let mut step = json!({"kind": "decrypt", "keys": [key["id"]]});
    let flow = Flow::create(&server, with_steps(json!([step])));
    server.put("/in/a.pgp", &bank.read("a.pgp"));
    let job = flow.wait_for_job(&server, "failed");
    let reason = job["reason"].as_str().unwrap();
    assert!(
        reason.contains("primary key") && reason.contains("allowSigningKeys"),
        "{job}"
    );
    assert_eq!(flow.send(&server, "DELETE", "").status, 204);
    step["allowSigningKeys"] = true.into();
    Flow::create(&server, with_steps(json!([step])));
    wait_for_events(&server, "flow.succeeded", 1);
    assert_eq!(server.get("/out/a").text(), "statement\n");
}

#[test]
#[ignore = "needs gpg"]
fn a_key_with_an_elgamal_subkey_verifies() {
    let server = Server::start();
    let bank = Bank::new(&server, "never");
    bank.run("gpg --quick-generate-key legacy dsa1024 sign never");
    let fingerprint = bank.run("gpg --with-colons --list-keys legacy | grep ^fpr | cut -d: -f10");
    bank.run(&format!(
        "gpg --quick-add-key {} elg1024 encr never",
        fingerprint.trim()
    ));
    bank.run("echo statement | gpg -o a.pgp -u legacy --sign");
    let key = create_key(
        &server,
        json!({"name": "legacy", "armored": bank.run("gpg --armor --export legacy")}),
    );
    assert_eq!(key["purposes"], json!(["verify"]));
    let encrypt = with_steps(json!([{"kind": "encrypt", "keys": [key["id"]]}]));
    assert_refused(&server, ("POST", "/flows"), encrypt, 400, "ElGamal");
    Flow::create(
        &server,
        with_steps(json!([{"kind": "verify", "signers": [key["id"]]}])),
    );
    server.put("/in/a.pgp", &bank.read("a.pgp"));
    wait_for_events(&server, "flow.succeeded", 1);
    assert_eq!(server.get("/out/a").text(), "statement\n");
}
