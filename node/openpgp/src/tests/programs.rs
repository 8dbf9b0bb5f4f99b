//! Tests with GnuPG and Sequoia.

use std::process::Command;

use pgp::crypto::hash::HashAlgorithm;
use tempfile::TempDir;

use super::signatures::{old_signature, padded, sign, verify};
use super::*;
use crate::SignatureForm;

const DAY_S: u64 = 86_400;

/// Directory with the files and the key ring of a partner.
struct Partner(TempDir);

impl Partner {
    fn new() -> Self {
        let partner = Self(tempfile::tempdir().unwrap());
        partner.write(
            "gpg.conf",
            b"batch\nyes\ntrust-model always\npinentry-mode loopback\n",
        );
        partner.write("gpg-agent.conf", b"s2k-count 65536\n");
        partner.write("content", &sample(300_000));
        partner
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        std::fs::write(self.0.path().join(name), bytes).unwrap();
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(&self.0);
        command.env("GNUPGHOME", self.0.path()).env("HOME", self.0.path());
        command
    }

    fn run(&self, script: &str) -> Vec<u8> {
        let output = self.command(script).output().unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    }

    fn text(&self, script: &str) -> String {
        String::from_utf8(self.run(script)).unwrap()
    }

    fn key(&self, script: &str) -> PgpKey {
        PgpKey::import(&self.text(script), "").unwrap()
    }

    /// Creates a key in GnuPG, with subkeys such as `cv25519 encr never`. Returns its fingerprint.
    fn generate(&self, passphrase: &str, primary: &str, subkeys: &[&str]) -> String {
        let gpg = format!("gpg --passphrase '{passphrase}' --status-fd 1");
        let status = self.text(&format!("{gpg} --quick-generate-key bank {primary}"));
        let fingerprint = status.split("KEY_CREATED ").nth(1).unwrap()[2..42].to_owned();
        for subkey in subkeys {
            self.run(&format!("{gpg} --quick-add-key {fingerprint} {subkey}"));
        }
        fingerprint
    }

    fn trust(&self, key: &PgpKey) {
        self.write("ours.asc", key.public_armor().unwrap().as_bytes());
        self.run("gpg --import ours.asc");
    }
}

impl Drop for Partner {
    fn drop(&mut self) {
        let _ = self.command("gpgconf --kill all").output();
    }
}

#[test]
#[ignore = "needs gpg"]
fn gnupg_and_this_crate_read_each_other() {
    for (algorithm, primary, subkeys) in [
        (
            KeyAlgorithm::Curve25519,
            "rsa2048 cert",
            &["rsa2048 encr", "rsa2048 sign"][..],
        ),
        (KeyAlgorithm::Rsa4096, "ed25519 sign", &["cv25519 encr"]),
        (KeyAlgorithm::Curve25519, "nistp384 sign", &["nistp384 encr"]),
        (
            KeyAlgorithm::Curve25519,
            "brainpoolP256r1 sign",
            &["brainpoolP384r1 encr"],
        ),
    ] {
        let (partner, ours) = (Partner::new(), [PgpKey::generate(algorithm, "acme").unwrap()]);
        let fingerprint = partner.generate("", primary, subkeys);
        partner.trust(&ours[0]);
        let theirs = [partner.key("gpg --armor --export bank")];
        assert_eq!(theirs[0].fingerprint(), fingerprint);
        for options in [
            "-r acme",
            "-r bank -r acme --armor",
            "-R bank -R acme -z0",
            "-r acme --compress-algo zip --cipher-algo AES",
            "-r acme --compress-algo bzip2 --cipher-algo TWOFISH --digest-algo SHA512",
        ] {
            let message = partner.run(&format!("gpg --sign --encrypt {options} < content"));
            assert!(
                decrypt(&rules(&ours, Some(&theirs)), &message) == Ok(sample(300_000)),
                "{primary} {options}"
            );
        }
        let message = partner.run("printf 'a \\nb\\n' | gpg --sign --encrypt --textmode -r acme");
        assert_eq!(
            decrypt(&rules(&ours, Some(&theirs)), &message).unwrap(),
            b"a \r\nb\r\n"
        );
        for has_armor in [false, true] {
            let recipients = [new_key(), public(&theirs[0])];
            partner.write(
                "message",
                &encrypt(&recipients, Some(&ours[0]), has_armor, &sample(700_000)),
            );
            assert!(partner.run("gpg --status-file status --decrypt message") == sample(700_000));
            assert!(
                partner
                    .text("cat status")
                    .contains(&format!("VALIDSIG {}", ours[0].fingerprint()))
            );
        }
    }
}

#[test]
#[ignore = "needs sq"]
fn sequoia_and_this_crate_read_each_other() {
    let (partner, ours) = (Partner::new(), [new_key()]);
    partner.write("ours.asc", ours[0].public_armor().unwrap().as_bytes());
    partner.run("sq key generate --userid bank --export bank.key");
    let theirs = [partner.key("sq key extract-cert bank.key")];
    for options in [
        "",
        "--binary --compression zlib",
        "--compression none --recipient-cert bank.key",
    ] {
        let message = partner.run(&format!(
            "sq encrypt --recipient-cert ours.asc --signer-key bank.key {options} content"
        ));
        assert!(
            decrypt(&rules(&ours, Some(&theirs)), &message) == Ok(sample(300_000)),
            "{options}"
        );
    }
    for has_armor in [false, true] {
        partner.write(
            "message",
            &encrypt(&theirs, Some(&ours[0]), has_armor, &sample(700_000)),
        );
        let content = partner.run("sq decrypt --recipient-key bank.key --signer-cert ours.asc message");
        assert!(content == sample(700_000));
    }
    let imported = [copy(&partner.key("cat bank.key"))];
    let message = encrypt(&theirs, Some(&imported[0]), false, b"pay");
    assert_eq!(
        decrypt(&rules(&imported, Some(&theirs)), &message).unwrap(),
        b"pay"
    );
}

#[test]
#[ignore = "needs gpg"]
fn secret_keys_of_gnupg_are_unlocked() {
    let partner = Partner::new();
    partner.generate("geheim", "rsa2048 sign", &["cv25519 encr"]);
    let message = partner.run("echo pay | gpg --encrypt -r bank");
    for (export, can_sign) in [("--export-secret-keys", true), ("--export-secret-subkeys", false)] {
        let armor = partner.text(&format!("gpg --passphrase geheim --armor {export} bank"));
        for wrong in ["", "Geheim"] {
            assert_eq!(PgpKey::import(&armor, wrong).err(), Some(KeyError::Passphrase));
        }
        let stored = [copy(&PgpKey::import(&armor, "geheim").unwrap())];
        assert_eq!(stored[0].serves(Purpose::Sign), can_sign);
        assert_eq!(decrypt(&rules(&stored, None), &message).unwrap(), b"pay\n");
        assert!(!public(&stored[0]).serves(Purpose::Decrypt));
    }
}

#[test]
#[ignore = "needs gpg"]
fn expired_keys_only_decrypt() {
    let partner = Partner::new();
    let fingerprint = partner.generate("", "ed25519 sign 20d", &["cv25519 encr 10d"]);
    let export = "gpg --passphrase '' --armor --export-secret-keys bank";
    let keys = [partner.key(export)];
    let created_s = keys[0].parts[1].created_s;
    assert_eq!(keys[0].expires_s(), Some(created_s + 10 * DAY_S));
    let message = encrypt_at(created_s + 9 * DAY_S, &keys, Some(&keys[0]), b"pay").unwrap();
    let late_s = created_s + 21 * DAY_S;
    let refusal = encrypt_at(created_s + 10 * DAY_S, &keys, None, b"pay");
    assert_eq!(refusal, Err(EncryptError::Recipient(fingerprint.clone())));
    let refusal = encrypt_at(late_s, &[new_key()], Some(&keys[0]), b"pay");
    assert_eq!(refusal, Err(EncryptError::Signer(fingerprint.clone())));
    let late = |signers| Decryption {
        now_s: late_s,
        ..rules(&keys, signers)
    };
    assert_eq!(decrypt(&late(None), &message).unwrap(), b"pay");
    assert_eq!(
        decrypt(&late(Some(&keys)), &message),
        Err(MessageError::Expired(fingerprint.clone()))
    );
    // A new subkey takes over, and ends with the primary key.
    partner.run(&format!(
        "gpg --passphrase '' --quick-add-key {fingerprint} cv25519 encr never"
    ));
    let renewed = [partner.key(export)];
    assert_eq!(
        renewed[0].expires_s(),
        Some(renewed[0].parts[0].created_s + 20 * DAY_S)
    );
    assert!(encrypt_at(created_s + 15 * DAY_S, &renewed, None, b"pay").is_ok());
}

#[test]
#[ignore = "needs gpg"]
fn revoked_and_unsupported_keys_are_refused() {
    let refusal = |partner: &Partner| PgpKey::import(&partner.text("gpg --armor --export bank"), "").err();
    let partner = Partner::new();
    let fingerprint = partner.generate("", "ed25519 sign", &["cv25519 encr"]);
    partner.run("printf 'key 1\\nrevkey\\ny\\n0\\n\\ny\\nsave\\n' | gpg --command-fd 0 --edit-key bank");
    assert!(!copy(&partner.key("gpg --armor --export bank")).serves(Purpose::Encrypt));
    partner.run(&format!(
        "sed 's/^:-/-/' openpgp-revocs.d/{fingerprint}.rev | gpg --import"
    ));
    assert_eq!(refusal(&partner), Some(KeyError::Revoked));
    for (primary, subkey, reason) in [
        ("dsa1024 cert", "elg1024 encr", KeyError::ElGamal),
        ("brainpoolP512r1 sign", "brainpoolP512r1 encr", KeyError::Unsigned),
    ] {
        let partner = Partner::new();
        partner.generate("", primary, &[subkey]);
        assert_eq!(refusal(&partner), Some(reason));
    }
}

#[test]
#[ignore = "needs gpg"]
fn unprotected_messages_need_a_permission() {
    let (partner, ours) = (Partner::new(), [new_key()]);
    partner.trust(&ours[0]);
    for options in ["--cipher-algo CAST5", "--cipher-algo AES256 -z0"] {
        let message = partner.run(&format!("gpg --rfc2440 {options} --encrypt -r Test < content"));
        assert_eq!(
            decrypt(&rules(&ours, None), &message).err(),
            Some(MessageError::Unprotected)
        );
        let lenient = Decryption {
            allows_unprotected: true,
            ..rules(&ours, None)
        };
        assert!(decrypt(&lenient, &message) == Ok(sample(300_000)), "{options}");
    }
}

#[test]
#[ignore = "needs gpg"]
fn a_signature_with_a_critical_notation_is_refused() {
    let (partner, ours) = (Partner::new(), [new_key()]);
    partner.generate("", "ed25519 sign", &["cv25519 encr"]);
    partner.trust(&ours[0]);
    let theirs = [partner.key("gpg --armor --export bank")];
    for (mark, expected) in [
        ("", Ok(b"pay\n".to_vec())),
        ("!", Err(MessageError::Flawed("has a critical notation"))),
    ] {
        let notation = format!("--sig-notation '{mark}draft@bank.example=yes'");
        let message = partner.run(&format!("echo pay | gpg --sign {notation} --encrypt -r Test"));
        assert_eq!(decrypt(&rules(&ours, Some(&theirs)), &message), expected);
    }
}

#[test]
#[ignore = "needs gpg"]
fn gnupg_and_this_crate_agree_about_clear_text() {
    let (partner, ours) = (Partner::new(), new_key());
    partner.generate("", "ed25519 sign", &[]);
    partner.trust(&ours);
    let signers = [partner.key("gpg --armor --export bank"), public(&ours)];
    let long = vec![b'a'; crate::limits::SIGNED_LINE_MAX_BYTES - 1];
    let texts: [&[u8]; _] = [
        b"",
        b"\n\n",
        b"a",
        b"a \t\r\n\r\n- b\r\n-----\r\nFrom c\r\n",
        b"Gr\xF6\xDFe\ra\n",
        &long,
    ];
    for text in texts {
        partner.write("text", text);
        let own = sign(&ours, SignatureForm::Cleartext, true, text).unwrap();
        for message in [partner.run("gpg --clearsign < text"), own] {
            partner.write("message", &message);
            assert_eq!(
                verify(&signers, &message),
                Ok(partner.run("gpg --decrypt message")),
                "{text:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs gpg"]
fn signed_messages_of_gnupg_are_read() {
    let partner = Partner::new();
    partner.generate("", "ed25519 cert", &["rsa2048 sign"]);
    let theirs = [partner.key("gpg --armor --export bank")];
    for options in [
        "",
        "--armor",
        "-z0",
        "--compress-algo zip",
        "--compress-algo bzip2 --digest-algo SHA512",
    ] {
        let message = partner.run(&format!("gpg --sign {options} < content"));
        assert!(verify(&theirs, &message) == Ok(sample(300_000)), "{options}");
        assert_eq!(
            verify(&theirs, &message.repeat(2)).err(),
            Some(MessageError::Several),
            "{options}"
        );
    }
    let message = partner.run("printf 'a \\nb\\n' | gpg --sign --textmode");
    assert_eq!(verify(&theirs, &message).unwrap(), b"a \r\nb\r\n");
}

#[test]
#[ignore = "needs gpg"]
fn forms_of_old_programs_are_read_as_by_gnupg() {
    let partner = Partner::new();
    partner.generate("", "rsa2048 sign", &["cv25519 encr"]);
    let keys = [partner.key("gpg --passphrase '' --armor --export-secret-keys bank")];
    let signed = |algorithm| {
        let (before, after) = old_signature(&keys[0], algorithm, b"pay");
        seal(&keys[0], AES128, &[before, literal(b"pay"), after].concat())
    };
    let armor = partner.run("printf pay | gpg --armor --sign --encrypt -r bank");
    for message in [signed(HashAlgorithm::Sha256), padded(&armor)] {
        partner.write("message", &message);
        assert_eq!(partner.run("gpg --status-file status --decrypt message"), b"pay");
        assert!(partner.text("cat status").contains("GOODSIG"));
        assert_eq!(decrypt(&rules(&keys, Some(&keys)), &message).unwrap(), b"pay");
    }
    let refusal = decrypt(&rules(&keys, Some(&keys)), &signed(HashAlgorithm::Md5));
    assert_eq!(refusal, Err(MessageError::Flawed("uses MD5")));
}

#[test]
#[ignore = "needs gpg"]
fn a_secret_key_is_imported_without_its_elgamal_subkey() {
    let partner = Partner::new();
    partner.generate("", "dsa1024 sign", &["cv25519 encr", "elg1024 encr"]);
    let keys = [copy(
        &partner.key("gpg --passphrase '' --armor --export-secret-keys bank"),
    )];
    assert_eq!(keys[0].parts.len(), 2);
    let subkey = partner.text("gpg --with-colons --list-keys bank | grep ^fpr | tail -n 1 | cut -d: -f10");
    let message = partner.run(&format!("echo pay | gpg --encrypt -r '{}!'", subkey.trim()));
    assert_eq!(decrypt(&rules(&keys, None), &message), Err(MessageError::ElGamal));
    assert_eq!(
        decrypt(&rules(&keys, None), &encrypt(&keys, None, false, b"pay")).unwrap(),
        b"pay"
    );
}
