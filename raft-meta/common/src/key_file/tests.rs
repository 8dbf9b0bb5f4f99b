//! Forms of certificates and keys.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;

use super::*;

/// Chain of a server, an intermediate and a root, and a directory for files.
struct Samples {
    pem: [String; 3],
    der: Vec<CertificateDer<'static>>,
    key: KeyPair,
    directory: TempDir,
}

impl Samples {
    fn new() -> Self {
        let parameters = |name: &str| {
            let mut parameters = CertificateParams::default();
            parameters.distinguished_name.push(DnType::CommonName, name);
            parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            parameters
        };
        let new_key = || KeyPair::generate().unwrap();
        let root = CertifiedIssuer::self_signed(parameters("root"), new_key()).unwrap();
        let middle = CertifiedIssuer::signed_by(parameters("middle"), new_key(), &root).unwrap();
        let key = new_key();
        let own = parameters("own").signed_by(&key, &middle).unwrap();
        Self {
            pem: [own.pem(), middle.pem(), root.pem()],
            der: vec![own.der().clone(), middle.der().clone(), root.der().clone()],
            key,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn file(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.directory.path().join(name);
        std::fs::write(&path, content).unwrap();
        path
    }
}

/// Returns the forms in which a PEM text is saved or pasted.
fn forms(text: &str) -> Vec<Vec<u8>> {
    vec![
        text.replace("-----\n-----", "----------").into(),
        text.replace("-----\n-----", "-----\u{feff}-----").into(),
        text.replace('\n', " \r\n    ").into(),
        text.replace('\n', " ").into(),
        text.replace('\n', "\\n").into(),
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect(),
        [b"subject: caf\xe9\n", text.as_bytes()].concat(),
    ]
}

#[test]
fn every_form_and_order_gives_the_same_chain() {
    let samples = Samples::new();
    let ([own, middle, root], key) = (&samples.pem, samples.key.serialize_pem());
    for text in [
        format!("{own}{root}{own}{middle}{key}"),
        format!("{key}{root}{middle}{own}"),
    ] {
        for content in forms(&text) {
            let both = samples.file("both", content);
            assert_eq!(chain_and_key(&both, &both).unwrap().0, samples.der);
        }
    }
    let chain = samples.file(
        "chain",
        samples
            .der
            .iter()
            .rev()
            .flat_map(|der| der.to_vec())
            .collect::<Vec<_>>(),
    );
    let key = samples.file("key", samples.key.serialize_der());
    assert_eq!(chain_and_key(&chain, &key).unwrap().0, samples.der);
}

#[test]
fn a_certificate_in_a_comment_is_not_trusted() {
    let samples = Samples::new();
    let [own, middle, _] = &samples.pem;
    let comment: String = middle.lines().flat_map(|line| ["# ", line, "\n"]).collect();
    let read = certificates(&samples.file("chain", comment + own)).unwrap();
    assert_eq!(read, samples.der[..1]);
}

#[test]
fn faults_are_named() {
    let samples = Samples::new();
    let ([own, middle, _], key) = (&samples.pem, samples.key.serialize_pem());
    let cut = format!("{own}{}", &middle[..100]);
    let cut_line = format!("line {} has no END line", own.lines().count() + 1);
    let old_encrypted = key.replacen("-----\n", "-----\nProc-Type: 4,ENCRYPTED\n\n", 1);
    for (chain, key, cause) in [
        (&cut, &key, cut_line.as_str()),
        (&own.replacen("\nM", "\n?", 1), &key, "line 1 is not valid Base64"),
        (middle, &key, "none of its certificates belongs to the key"),
        (&key, &key, "no certificate, but a block PRIVATE KEY"),
        (&own.replace("CERTIFICATE", "PKCS7"), &key, "openssl pkcs7"),
        (own, own, "no private key, but a block CERTIFICATE"),
        (own, &key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "openssl pkey"),
        (own, &old_encrypted, "openssl pkey"),
        (own, &String::new(), "no private key"),
    ] {
        let error = chain_and_key(&samples.file("chain", chain), &samples.file("key", key)).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn keys_for_ssh_become_strict_pem() {
    let key = KeyPair::generate().unwrap();
    let mut forms = forms(&key.serialize_pem());
    forms.push(key.serialize_der());
    for content in forms {
        assert_eq!(parse_ssh_private_key(&content).unwrap(), key.serialize_pem());
    }
    assert!(
        parse_ssh_private_key(b"ssh-rsa AAAA")
            .unwrap_err()
            .contains("public key")
    );
}
