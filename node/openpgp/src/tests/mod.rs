//! Tests with keys and messages of this crate. `programs` has those with other programs.

mod programs;
mod signatures;

use std::io::BufReader;

use pgp::composed::{MessageBuilder, PlainSessionKey, RawSessionKey};
use pgp::crypto::aead::{AeadAlgorithm, ChunkSize};
use pgp::crypto::sym::SymmetricKeyAlgorithm::{self, AES128, AES192, AES256, CAST5};
use pgp::packet::{PacketTrait as _, PublicKeyEncryptedSessionKey};
use pgp::types::CompressionAlgorithm;
use rand::rng;

use crate::aes_cfb::{CfbReader, cipher_of};
use crate::{Decryption, EncryptError, Encryption, KeyAlgorithm, KeyError, MessageError, PgpKey, Purpose};

/// A time before the expiry of all keys.
const EARLY_S: u64 = 0;

fn new_key() -> PgpKey {
    PgpKey::generate(KeyAlgorithm::Curve25519, "Test <test@example.com>").unwrap()
}

fn copy(key: &PgpKey) -> PgpKey {
    PgpKey::import(&key.full_armor().unwrap(), "").unwrap()
}

fn public(key: &PgpKey) -> PgpKey {
    PgpKey::import(&key.public_armor().unwrap(), "").unwrap()
}

fn sample(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8).collect()
}

fn encrypt_at(
    now_s: u64,
    to: &[PgpKey],
    signer: Option<&PgpKey>,
    content: &[u8],
) -> Result<Vec<u8>, EncryptError> {
    let encryption = Encryption {
        recipients: to,
        signer,
        has_armor: false,
        now_s,
    };
    let mut message = Vec::new();
    encryption.run(&mut &*content, &mut message).map(|()| message)
}

fn encrypt(recipients: &[PgpKey], signer: Option<&PgpKey>, has_armor: bool, content: &[u8]) -> Vec<u8> {
    let encryption = Encryption {
        recipients,
        signer,
        has_armor,
        now_s: EARLY_S,
    };
    let mut message = Vec::new();
    encryption.run(&mut &*content, &mut message).unwrap();
    message
}

fn rules<'a>(keys: &'a [PgpKey], signers: Option<&'a [PgpKey]>) -> Decryption<'a> {
    Decryption {
        keys,
        signers,
        allows_unprotected: false,
        allows_signing_keys: false,
        now_s: EARLY_S,
    }
}

fn decrypt(rules: &Decryption<'_>, message: &[u8]) -> Result<Vec<u8>, MessageError> {
    let mut content = Vec::new();
    rules
        .run(&mut BufReader::new(message), &mut content)
        .map(|()| content)
}

/// Returns a packet with a length of four bytes.
fn packet(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[0xC0 | tag, 0xFF], &(body.len() as u32).to_be_bytes()[..], body].concat()
}

fn literal(content: &[u8]) -> Vec<u8> {
    packet(11, &[b"b\0\0\0\0\0", content].concat())
}

/// Returns a compressed packet with the algorithm "uncompressed".
fn compressed(packets: &[u8]) -> Vec<u8> {
    packet(8, &[&[0], packets].concat())
}

/// Encrypts any bytes properly, as each owner of the public key can.
fn seal(key: &PgpKey, cipher: SymmetricKeyAlgorithm, packets: &[u8]) -> Vec<u8> {
    let session_key = cipher.new_session_key(&mut rng());
    let subkey = &key.public.public_subkeys[0];
    let recipient =
        PublicKeyEncryptedSessionKey::from_session_key_v3(&mut rng(), &session_key, cipher, subkey, false);
    let mut message = Vec::new();
    recipient.unwrap().to_writer_with_header(&mut message).unwrap();
    let ciphertext = cipher
        .encrypt_protected(&mut rng(), session_key.as_ref(), packets)
        .unwrap();
    [message, packet(18, &[&[1], &ciphertext[..]].concat())].concat()
}

#[test]
fn each_recipient_reads_a_message() {
    let (keys, signer) = ([new_key(), new_key()], new_key());
    let (recipients, signers) = (keys.each_ref().map(public), [new_key(), public(&signer)]);
    for (length, has_armor) in [
        (0, false),
        (0, true),
        (1, true),
        (600_000, false),
        (600_000, true),
    ] {
        let message = encrypt(&recipients, Some(&copy(&signer)), has_armor, &sample(length));
        assert_eq!(message.starts_with(b"-----BEGIN PGP MESSAGE-----\n"), has_armor);
        for key in &keys {
            let own = [new_key(), copy(key)];
            assert!(
                decrypt(&rules(&own, Some(&signers)), &message) == Ok(sample(length)),
                "{length}"
            );
        }
    }
}

#[test]
fn the_fast_reader_agrees_with_the_library_at_all_boundaries() {
    let lengths = (0..50)
        .chain((65_536 - 60)..(65_536 + 10))
        .chain([131_072 - 40, 131_072]);
    for (length, cipher) in lengths.zip([AES128, AES192, AES256].into_iter().cycle()) {
        let key: RawSessionKey = cipher.new_session_key(&mut rng());
        let ciphertext = cipher
            .encrypt_protected(&mut rng(), key.as_ref(), &sample(length))
            .unwrap();
        let key = PlainSessionKey::V3_4 { sym_alg: cipher, key };
        let read = |ciphertext: &[u8]| {
            let (mut reader, mut plaintext) =
                (CfbReader::new(ciphertext, cipher_of(&key).unwrap()), Vec::new());
            std::io::copy(&mut reader, &mut plaintext).ok().map(|_| plaintext)
        };
        assert!(read(&ciphertext) == Some(sample(length)), "{length}");
        assert!(read(&ciphertext[..ciphertext.len() - 1]).is_none(), "{length}");
    }
}

#[test]
fn a_message_needs_the_wanted_signature() {
    let (keys, signers) = ([new_key()], [new_key()]);
    for signer in [None, Some(&keys[0])] {
        let message = encrypt(&keys, signer, false, b"pay");
        assert_eq!(decrypt(&rules(&keys, None), &message).unwrap(), b"pay");
        for signers in [&signers[..], &[]] {
            assert_eq!(
                decrypt(&rules(&keys, Some(signers)), &message),
                Err(MessageError::Unsigned)
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn no_changed_or_shortened_message_yields_content() {
    let keys = [new_key()];
    let mut aead = MessageBuilder::from_bytes("", sample(200)).seipd_v2(
        &mut rng(),
        AES128,
        AeadAlgorithm::Ocb,
        ChunkSize::C64B,
    );
    aead.encrypt_to_key(&mut rng(), &keys[0].public.public_subkeys[0])
        .unwrap();
    for message in [
        seal(&keys[0], AES256, &compressed(&literal(&sample(200)))),
        seal(&keys[0], CAST5, &literal(&sample(200))),
        aead.to_vec(&mut rng()).unwrap(),
    ] {
        assert_eq!(decrypt(&rules(&keys, None), &message).unwrap(), sample(200));
        // The first bytes name the recipient. Some bits of them have no meaning.
        for at in 0..message.len() {
            assert!(
                decrypt(&rules(&keys, None), &message[..at]).is_err(),
                "cut at {at}"
            );
            let mut changed = message.clone();
            changed[at] ^= 1;
            match decrypt(&rules(&keys, None), &changed) {
                Ok(content) => assert!(at < 130 && content == sample(200), "{at}"),
                Err(error) => assert!(at < 130 || error == MessageError::Failed, "{at}: {error}"),
            }
        }
    }
}

#[test]
fn damage_after_the_first_chunks_is_noticed() {
    let keys = [new_key()];
    // The content ends long before the encrypted bytes do.
    let packets = [compressed(&literal(b"pay")), packet(21, &sample(200_000))].concat();
    for cipher in [AES128, CAST5] {
        let mut message = seal(&keys[0], cipher, &packets);
        assert_eq!(decrypt(&rules(&keys, None), &message).unwrap(), b"pay");
        assert_eq!(
            decrypt(&rules(&keys, None), &message[..150_000]),
            Err(MessageError::Failed)
        );
        message[150_000] ^= 1;
        assert_eq!(decrypt(&rules(&keys, None), &message), Err(MessageError::Failed));
    }
}

#[test]
#[ignore = "slow"]
fn a_sender_cannot_forge_a_signature_or_crash_the_parser() {
    let keys = [new_key()];
    let mut builder = MessageBuilder::from_bytes("", &b"pay 10"[..]);
    let signer = &keys[0].secret.as_ref().unwrap().primary_key;
    builder.sign(signer, "".into(), pgp::crypto::hash::HashAlgorithm::Sha256);
    let signed = builder.to_vec(&mut rng()).unwrap();
    let open = |packets: &[u8]| decrypt(&rules(&keys, Some(&keys)), &seal(&keys[0], AES128, packets));
    assert_eq!(open(&signed).unwrap(), b"pay 10");
    for packets in [compressed(&signed), signed.clone()] {
        for at in 0..packets.len() {
            assert!(open(&packets[..at]).is_err(), "cut at {at}");
            for bits in [0x01, 0x03, 0x40, 0xFF] {
                let mut changed = packets.clone();
                changed[at] ^= bits;
                assert!(
                    open(&changed).map_or(true, |content| content == b"pay 10"),
                    "{at}"
                );
            }
        }
    }
    for packets in [[signed.clone(), literal(b"0")], [literal(b"0"), signed]] {
        assert_eq!(open(&packets.concat()), Err(MessageError::Failed));
    }
}

#[test]
fn packets_without_content_are_limited() {
    let keys = [new_key()];
    let open = |packets: &[u8]| decrypt(&rules(&keys, None), &seal(&keys[0], AES128, packets));
    let (content, padding) = (literal(b"pay"), packet(21, &vec![0; 300_000]));
    assert_eq!(open(&compressed(&content)).unwrap(), b"pay");
    for packets in [
        compressed(&compressed(&content)),
        compressed(&[padding.clone(), content.clone()].concat()),
        compressed(&[content.clone(), padding].concat()),
        seal(&keys[0], AES128, &content),
    ] {
        assert_eq!(open(&packets), Err(MessageError::Failed));
    }
    let mut builder = MessageBuilder::from_bytes("", &b"pay"[..]);
    builder.compression(CompressionAlgorithm::ZLIB);
    for _ in 0..=crate::limits::SIGNATURES_MAX_COUNT {
        let signer = &keys[0].secret.as_ref().unwrap().primary_key;
        builder.sign(signer, "".into(), pgp::crypto::hash::HashAlgorithm::Sha256);
    }
    assert_eq!(
        open(&builder.to_vec(&mut rng()).unwrap()),
        Err(MessageError::Failed)
    );
}

#[test]
fn refusals_before_the_decryption_name_their_reason() {
    let keys = [new_key()];
    let open = |message: &[u8]| decrypt(&rules(&keys, None), message).unwrap_err();
    for message in [
        &b""[..],
        b"a;b\n1;2\n",
        b"\xFF\xFE",
        &literal(b"pay"),
        keys[0].public_armor().unwrap().as_bytes(),
    ] {
        assert_eq!(open(message), MessageError::NotEncrypted);
    }
    let other = [new_key()];
    let MessageError::OtherRecipients(id) = open(&encrypt(&other, None, false, b"pay")) else {
        panic!()
    };
    assert!(
        id.len() == 16 && format!("{:X}", other[0].parts[1].fingerprint).ends_with(&id),
        "{id}"
    );
    assert_eq!(
        open(&encrypt(&keys, None, true, b"pay").repeat(2)),
        MessageError::Several
    );
    let mixed = [true, false].map(|has_armor| encrypt(&keys, None, has_armor, b"pay"));
    assert_eq!(open(&mixed.concat()), MessageError::Several);
    assert_eq!(
        open(&encrypt(&keys, None, false, b"pay").repeat(2)),
        MessageError::Failed
    );
}

#[test]
fn armor_may_come_from_windows_or_a_mail() {
    let keys = [new_key()];
    let saved = |armor: &str| {
        [
            armor.replace('\n', "\r\n"),
            format!("\u{FEFF}{armor}"),
            format!("Dear partner,\n\n{armor}\n-- \nBank\n"),
            armor.trim_end().to_owned(),
        ]
    };
    let message = String::from_utf8(encrypt(&keys, None, true, b"pay")).unwrap();
    for text in saved(&message) {
        assert_eq!(
            decrypt(&rules(&keys, None), text.as_bytes()),
            Ok(b"pay".to_vec()),
            "{text}"
        );
    }
    let armor = keys[0].public_armor().unwrap();
    for text in saved(&armor).into_iter().chain([armor.replace('\n', " \n    ")]) {
        assert_eq!(PgpKey::import(&text, "").unwrap().public_armor().unwrap(), armor);
    }
}

#[test]
fn a_text_must_have_one_intact_key() {
    let (key, other) = (new_key(), new_key());
    let armor = key.public_armor().unwrap();
    let refusal = |text: &str| PgpKey::import(text, "").err();
    assert_eq!(refusal("ssh-ed25519 AAAA"), Some(KeyError::Unreadable));
    assert_eq!(refusal(&armor[..200]), Some(KeyError::Unreadable));
    assert_eq!(
        refusal(&(armor + &other.public_armor().unwrap())),
        Some(KeyError::Several)
    );
    // A stranger's subkey does not become a recipient.
    let mut forged = public(&key);
    forged.public.public_subkeys = other.public.public_subkeys.clone();
    assert!(key.serves(Purpose::Encrypt) && !public(&forged).serves(Purpose::Encrypt));
    forged.public.details = other.public.details;
    assert_eq!(refusal(&forged.public_armor().unwrap()), Some(KeyError::Unsigned));
}

/// GnuPG uses that size by default.
#[test]
#[ignore = "slow"]
fn the_largest_chunks_of_aead_are_read() {
    let (keys, content) = ([new_key()], vec![7; 13 << 20]);
    let builder = MessageBuilder::from_bytes("", content.clone());
    let mut builder = builder.seipd_v2(&mut rng(), AES128, AeadAlgorithm::Ocb, ChunkSize::C4MiB);
    builder
        .encrypt_to_key(&mut rng(), &keys[0].public.public_subkeys[0])
        .unwrap();
    let armor = builder
        .to_armored_string(&mut rng(), None.into())
        .unwrap()
        .replace('\n', "\r\n");
    assert!(decrypt(&rules(&keys, None), armor.as_bytes()) == Ok(content));
}

/// GnuPG 2.5 has written both files: `seq 200 | gpg --armor --sign --encrypt -z0 --chunk-size 8`.
#[test]
fn the_aead_format_of_gnupg_is_read() {
    let keys = [PgpKey::import(include_str!("gnupg_2_5_key.asc"), "").unwrap()];
    let content = decrypt(
        &rules(&keys, Some(&keys)),
        include_bytes!("gnupg_2_5_message.asc"),
    )
    .unwrap();
    let lines: Vec<_> = (1..=200).map(|number| format!("{number}\n")).collect();
    assert_eq!(content, lines.concat().as_bytes());
}
