//! Parses the replies of a directory, which is not trusted to send valid or short ones.
//!
//! The library prints an unknown operation, which panics without a standard output. It also reads an empty or very
//! long result code as success. So only the replies that the node asks for reach it, each with a plain code.

use ldap3_lber::common::TagClass;
use ldap3_lber::parse::Parser;
use ldap3_lber::structure::{PL, StructureTag};
use ldap3_proto::proto::LdapMsg;

use crate::limits::{REPLY_MAX_BYTES, REPLY_MAX_DEPTH};

/// Tags of the responses to a bind, a search and StartTLS (RFC 4511 §4.2.2, §4.5.2, §4.12).
const RESULT_TAGS: [u64; 3] = [1, 5, 24];
/// Tags of an entry and of a referral (RFC 4511 §4.5.2).
const SEARCH_TAGS: [u64; 2] = [4, 19];

/// Removes the first message from the received bytes; `None` if it is not complete yet.
///
/// # Errors
///
/// The reason why the bytes are no such message.
pub(super) fn take_message(received: &mut Vec<u8>) -> Result<Option<LdapMsg>, String> {
    let invalid = || "the reply is not one of LDAP; check the port, and ldap:// or ldaps://".to_owned();
    // Each message is a sequence. Another service would otherwise be awaited until the time is over.
    if received.first().is_some_and(|first| *first != 0x30) {
        return Err(invalid());
    }
    let bounded = received.get(..REPLY_MAX_BYTES).unwrap_or(received);
    let (length, mut message) = match Parser::new(REPLY_MAX_DEPTH).parse(bounded) {
        Ok((rest, message)) => (bounded.len() - rest.len(), message),
        Err(error) if !error.is_incomplete() => return Err(invalid()),
        Err(_) if bounded.len() < REPLY_MAX_BYTES => return Ok(None),
        Err(_) => return Err(format!("a reply is longer than {REPLY_MAX_BYTES} bytes")),
    };
    received.drain(..length);
    let PL::C(parts) = &mut message.payload else {
        return Err(invalid());
    };
    // Controls follow the ID and the operation. The node asks for none.
    parts.truncate(2);
    if !parts.get(1).is_some_and(is_expected) {
        return Err(invalid());
    }
    LdapMsg::try_from(message).map(Some).map_err(|_| invalid())
}

fn is_expected(operation: &StructureTag) -> bool {
    let PL::C(parts) = &operation.payload else {
        return false;
    };
    let is_code = |code: &StructureTag| matches!(&code.payload, PL::P(bytes) if bytes.len() == 1);
    let is_result = RESULT_TAGS.contains(&operation.id) && parts.first().is_some_and(is_code);
    operation.class == TagClass::Application && (is_result || SEARCH_TAGS.contains(&operation.id))
}

#[cfg(test)]
mod tests {
    use ldap3_proto::proto::{LdapOp, LdapResultCode};
    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
        let content = parts.concat();
        let length = u32::try_from(content.len()).unwrap().to_be_bytes();
        match u8::try_from(content.len()) {
            Ok(short @ ..128) => [&[tag, short], &content[..]].concat(),
            _ => [&[tag, 0x84], &length[..], &content].concat(),
        }
    }

    fn message(operation: &[u8]) -> Vec<u8> {
        element(0x30, &[&[2, 1, 1], operation])
    }

    fn result(tag: u8, code: &[u8]) -> Vec<u8> {
        message(&element(
            tag,
            &[&element(10, &[code]), &[4, 0], &element(4, &[b"data 52e"])],
        ))
    }

    fn valid_replies() -> Vec<Vec<u8>> {
        let attribute = element(
            0x30,
            &[&element(4, &[b"uid"]), &element(0x31, &[&element(4, &[b"anna"])])],
        );
        let entry = element(
            0x64,
            &[&element(4, &[b"uid=anna,dc=test"]), &element(0x30, &[&attribute])],
        );
        let referral = element(0x73, &[&element(4, &[b"ldap://other.test/dc=other"])]);
        let results = [result(0x61, &[49]), result(0x65, &[0]), result(0x78, &[0])];
        [message(&entry), message(&referral)]
            .into_iter()
            .chain(results)
            .collect()
    }

    #[test]
    fn a_reply_is_parsed_once_it_is_complete() {
        for reply in valid_replies() {
            for length in 0..reply.len() {
                assert_eq!(take_message(&mut reply[..length].to_vec()), Ok(None));
            }
            let mut received = [&reply[..], &[0x30]].concat();
            assert!(take_message(&mut received).unwrap().is_some());
            assert_eq!(received, [0x30]);
        }
    }

    #[test]
    fn only_the_code_zero_is_a_success() {
        let wrapping = [1, 0, 0, 0, 0, 0, 0, 0, 0];
        for code in [&[][..], &wrapping] {
            assert!(take_message(&mut result(0x61, code)).is_err(), "{code:?}");
        }
    }

    #[test]
    fn endless_deep_and_unknown_replies_are_refused() {
        let mut endless = vec![0x30, 0x84, 0x7f, 0xff, 0xff, 0xff];
        endless.resize(REPLY_MAX_BYTES, 0);
        assert!(take_message(&mut endless).unwrap_err().contains("longer"));
        let mut deep = (0..2000).fold(Vec::new(), |inner, _| element(0x30, &[&inner]));
        assert!(take_message(&mut deep).is_err());
        assert!(take_message(&mut result(0x7e, &[0])).is_err());
        assert!(take_message(&mut b"HTTP/1.1 400 Bad Request".to_vec()).is_err());
    }

    /// `FILEGRID_SEEDS` sets the number of thousands of replies.
    #[test]
    fn mutated_replies_cause_no_panic_and_no_false_success() {
        let seeds = std::env::var("FILEGRID_SEEDS").map_or(100, |count| count.parse().unwrap());
        let replies = valid_replies();
        let mut parsed = 0;
        for seed in 0..seeds {
            let mut random = SmallRng::seed_from_u64(seed);
            for _ in 0..1000 {
                let mut reply = replies[random.random_range(0..replies.len())].clone();
                for _ in 0..random.random_range(1..4) {
                    let at = random.random_range(0..reply.len());
                    match random.random_range(0..5) {
                        0 => reply.insert(at, random.random()),
                        1 => drop(reply.remove(at)),
                        2 => reply[at] ^= 1 << random.random_range(0..8),
                        3 => reply[at] = [0, 1, 0x30, 0x7f, 0x80, 0x84, 0xff][random.random_range(0..7)],
                        _ => reply[at] = random.random(),
                    }
                }
                let Ok(Some(message)) = take_message(&mut reply.clone()) else {
                    continue;
                };
                parsed += 1;
                if matches!(&message.op, LdapOp::BindResponse(bind) if bind.res.code == LdapResultCode::Success)
                {
                    assert!(
                        reply.windows(2).any(|pair| pair == [1, 0]),
                        "seed {seed}: {reply:?}"
                    );
                }
            }
        }
        assert!(parsed > 0);
    }
}
