//! Password hashes of other servers.
//!
//! An imported account logs in with its old password. The node then replaces the hash by its own, so each hash is
//! verified here until the first login.
//!
//! Wrapping all hashes in Argon2 would slow the import, and the old method would still have to be computed. Hashes that
//! take more than about a second are refused, because a few logins could occupy all threads.

use std::num::NonZeroU32;
use std::str::FromStr as _;

use argon2::password_hash::PasswordVerifier as _;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::pbkdf2;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::limits::{
    IMPORTED_ARGON2_MAX_KIB, IMPORTED_BCRYPT_MAX_COST, IMPORTED_HASH_MAX_ROUNDS, IMPORTED_YESCRYPT_MAX_BYTES,
};

/// Digits of crypt(3) in the order of their values.
const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// Part of a salt that crypt(3) with MD5 uses.
const MD5_SALT_MAX_BYTES: usize = 8;

/// Parsed hash that can be verified in about a second at most.
enum ImportedHash<'h> {
    /// `$1$` of crypt(3), and `$apr1$` of Apache.
    Md5 {
        prefix: String,
        salt: &'h str,
        digits: &'h str,
    },
    /// `$5$` and `$6$` of crypt(3).
    Sha(&'h str),
    /// `$y$` of crypt(3).
    Yescrypt(&'h str),
    Bcrypt(&'h str),
    Argon2(&'h str),
    /// PBKDF2 as SFTPGo stores it.
    Pbkdf2 {
        algorithm: pbkdf2::Algorithm,
        rounds: NonZeroU32,
        salt: Vec<u8>,
        key: Vec<u8>,
    },
}

/// Checks that [`verify`] supports a hash, and that its cost is acceptable.
///
/// # Errors
///
/// Returns the reason as a text that follows the name of a field.
pub fn check(hash: &str) -> Result<(), String> {
    ImportedHash::parse(hash).map(drop)
}

/// Returns true if a password matches a hash. Takes as long for a wrong password.
#[must_use]
pub fn verify(password: &str, hash: &str) -> bool {
    ImportedHash::parse(hash).is_ok_and(|hash| hash.matches(password.as_bytes()))
}

impl<'h> ImportedHash<'h> {
    fn parse(hash: &'h str) -> Result<Self, String> {
        let fields: Vec<&str> = hash.split('$').collect();
        let malformed = || "the hash is malformed".to_owned();
        match fields[..] {
            ["", id @ ("1" | "apr1"), salt, digits] => {
                let has_length = digits.len() == 22;
                let prefix = format!("${id}$");
                has_length
                    .then_some(Self::Md5 { prefix, salt, digits })
                    .ok_or_else(malformed)
            }
            ["", id @ ("5" | "6"), ref more @ ..] => {
                let length = if id == "5" { 43 } else { 86 };
                let is_complete = more.last().is_some_and(|digits| digits.len() == length);
                if !is_complete || sha_crypt::PasswordHashRef::new(hash).is_err() {
                    return Err(malformed());
                }
                if let [rounds, _, _] = more
                    && let Some(rounds) = rounds.strip_prefix("rounds=")
                {
                    check_rounds(rounds)?;
                }
                Ok(Self::Sha(hash))
            }
            ["", "y", parameters, _, digits] => {
                let parsed = yescrypt::Params::from_str(parameters).map_err(|_| malformed())?;
                // Longer parameters set options that crypt(3) never uses.
                if parameters.len() != 3 || digits.len() != 43 {
                    return Err(malformed());
                }
                let bytes = parsed
                    .n()
                    .saturating_mul(u64::from(parsed.r()))
                    .saturating_mul(128);
                check_cost(bytes <= IMPORTED_YESCRYPT_MAX_BYTES)?;
                Ok(Self::Yescrypt(hash))
            }
            ["", "2a" | "2b" | "2y", _, _] => {
                let parts = bcrypt::HashParts::from_str(hash).map_err(|_| malformed())?;
                check_cost(parts.get_cost() <= IMPORTED_BCRYPT_MAX_COST)?;
                Ok(Self::Bcrypt(hash))
            }
            ["", "argon2id" | "argon2i" | "argon2d", ..] => {
                let parsed = argon2::PasswordHash::new(hash).map_err(|_| malformed())?;
                let parameters = argon2::Params::try_from(&parsed).map_err(|_| malformed())?;
                if parsed.salt.is_none() || parsed.hash.is_none() {
                    return Err(malformed());
                }
                let kib = u64::from(parameters.m_cost()) * u64::from(parameters.t_cost());
                check_cost(kib <= IMPORTED_ARGON2_MAX_KIB)?;
                Ok(Self::Argon2(hash))
            }
            ["", name, rounds, salt, key] if name.starts_with("pbkdf2-") => {
                let algorithm = match name {
                    "pbkdf2-sha1" => pbkdf2::PBKDF2_HMAC_SHA1,
                    "pbkdf2-sha256" | "pbkdf2-b64salt-sha256" => pbkdf2::PBKDF2_HMAC_SHA256,
                    "pbkdf2-sha512" => pbkdf2::PBKDF2_HMAC_SHA512,
                    _ => return Err(unknown()),
                };
                let key = STANDARD.decode(key).map_err(|_| malformed())?;
                // A shorter key would match too many passwords.
                if key.len() < 16 {
                    return Err(malformed());
                }
                let salt = if name == "pbkdf2-b64salt-sha256" {
                    STANDARD.decode(salt).map_err(|_| malformed())?
                } else {
                    salt.as_bytes().to_vec()
                };
                let rounds = check_rounds(rounds)?;
                Ok(Self::Pbkdf2 {
                    algorithm,
                    rounds,
                    salt,
                    key,
                })
            }
            _ => Err(unknown()),
        }
    }

    fn matches(&self, password: &[u8]) -> bool {
        match self {
            Self::Md5 { prefix, salt, digits } => {
                let computed = md5_crypt(password, prefix, salt);
                verify_slices_are_equal(computed.as_bytes(), digits.as_bytes()).is_ok()
            }
            Self::Sha(hash) => sha_crypt::ShaCrypt::default()
                .verify_password(password, *hash)
                .is_ok(),
            Self::Yescrypt(hash) => yescrypt::Yescrypt::default()
                .verify_password(password, *hash)
                .is_ok(),
            Self::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
            Self::Argon2(hash) => argon2::Argon2::default().verify_password(password, *hash).is_ok(),
            Self::Pbkdf2 {
                algorithm,
                rounds,
                salt,
                key,
            } => pbkdf2::verify(*algorithm, *rounds, salt, password, key).is_ok(),
        }
    }
}

fn unknown() -> String {
    "the hash has an unknown method, such as DES".to_owned()
}

fn check_cost(is_acceptable: bool) -> Result<(), String> {
    is_acceptable
        .then_some(())
        .ok_or_else(|| "each login would take too long with this hash".to_owned())
}

fn check_rounds(text: &str) -> Result<NonZeroU32, String> {
    let rounds: NonZeroU32 = text
        .parse()
        .map_err(|_| "the hash has an invalid number of rounds".to_owned())?;
    check_cost(rounds.get() <= IMPORTED_HASH_MAX_ROUNDS)?;
    Ok(rounds)
}

/// Returns the digits of crypt(3) with MD5. No maintained crate has this method.
fn md5_crypt(password: &[u8], prefix: &str, salt: &str) -> String {
    let salt = &salt.as_bytes()[..salt.len().min(MD5_SALT_MAX_BYTES)];
    let mixed = md5::compute([password, salt, password].concat());
    let mut context = md5::Context::new();
    context.consume([password, prefix.as_bytes(), salt].concat());
    for part in password.chunks(mixed.len()) {
        context.consume(&mixed[..part.len()]);
    }
    let mut length = password.len();
    while length > 0 {
        context.consume(if length % 2 == 1 { &[0][..] } else { &password[..1] });
        length /= 2;
    }
    let mut sum = context.finalize();
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 {
            (password, &sum[..])
        } else {
            (&sum[..], password)
        };
        let mut context = md5::Context::new();
        context.consume(first);
        if round % 3 != 0 {
            context.consume(salt);
        }
        if round % 7 != 0 {
            context.consume(password);
        }
        context.consume(last);
        sum = context.finalize();
    }
    let groups = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];
    let groups =
        groups.map(|[high, middle, low]| (u32::from_be_bytes([0, sum[high], sum[middle], sum[low]]), 4_u32));
    let groups = groups.into_iter().chain([(u32::from(sum[11]), 2)]);
    let digits = groups.flat_map(|(bits, digits)| (0..digits).map(move |digit| (bits >> (6 * digit)) & 63));
    digits.map(|value| char::from(DIGITS[value as usize])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `old password`.
    ///
    /// Those of crypt(3) were made by `mkpasswd`, `$apr1$` by `openssl passwd`, `$argon2id$` by argon2-cffi and PBKDF2
    /// by Python, in the form that SFTPGo documents.
    const HASHES: &[&str] = &[
        "$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1/",
        "$apr1$SoLJcyoL$9S1cLzrPBAN39HYONYE8J0",
        "$5$iGAv3ZbIU3MFv7n8$z3lke/afW6gfQCP7thHVe9mJNAjJ6QyC2JMGTOgdi68",
        "$6$WaKVkfASa/rGrOJd$6p4R0xv9Z8.TcBiL9mwhEaOGDTYb.oHM2u/7HD.FKtFt68bLbXFTHLh2n8TJFkOmTLRvo4C5kxas8BvoubhGX1",
        "$6$rounds=20000$VC5xkOiaUL6E6sA.$wrDAZbeqldlPB8w0gSKQPjm820h0G2liBr67Lw3rxsRUPz1MnMCc30hnhP\
         l0OBZaoTqTPiXl3GlsirrevQaw./",
        "$y$j9T$uZKXMv06fJkHLkbkbXEKG.$lOAkI0a1cUKVI1JIprCZi5Hn4zSQx6Bp42QFNWGs46/",
        "$2b$05$flY6Vgquz/w0r2oLFfcMjO9y3z9qpDmls1Ay/jn3twKGcvfG.65NW",
        "$2a$05$GZXTJ6ly227btD3tYwlVruPWncAv3PfNjOLNlzz8Xiahi2rcaE5DW",
        "$argon2id$v=19$m=65536,t=1,p=2$a612T5WygrZNMtkWf//Rsw$NsSAj9lbPqYMoI5eeD/2TUH4/52R0IFHrW1M4MqQi/s",
        "$pbkdf2-sha1$10000$E86a9YMX3zC7$ocF+lwWYLXVIvOSBBleCANxx0Y8=",
        "$pbkdf2-sha256$10000$E86a9YMX3zC7$LY/sX2iyvbOhI7UhR7Ecg/auJCVerSWQrehe/86DNXA=",
        "$pbkdf2-sha512$10000$E86a9YMX3zC7$76ZryBNpf70B47hxEyB1NzhP+RWIRbXKW3EOvfXj82u4lKBVwetlG21YW\
         izyFtIh/j/3SKJ8ZiiUNDT+vm+4uw==",
        "$pbkdf2-b64salt-sha256$10000$AQIDBAUGBwgJCgsM$FByK8gG8ZDEMHyJlbAvDZvliSdz4DXAbykWSBC5ssH8=",
    ];

    #[test]
    fn old_passwords_match_their_hashes() {
        for hash in HASHES {
            assert_eq!(check(hash), Ok(()), "{hash}");
            assert!(verify("old password", hash), "{hash}");
            assert!(!verify("old passwore", hash) && !verify("", hash), "{hash}");
        }
    }

    #[test]
    fn other_hashes_are_refused_with_the_reason() {
        let sha = "a".repeat(86);
        for (hash, reason) in [
            ("", "unknown"),
            ("sm3XOLdX9Jz4I", "unknown"),
            ("secret", "unknown"),
            ("$sha256$YQ", "unknown"),
            ("$3$$93ad46ba5b42a3222f211f9f966dae6f", "unknown"),
            ("$pbkdf2-md5$1$a$b", "unknown"),
            ("$1$LFdBbzSY$Gcptb4ralvlKeTobuhvG1", "malformed"),
            ("$6$WaKVkfASa$short", "malformed"),
            ("$y$j9T$uZKXMv06fJkHLkbkbXEKG.$", "malformed"),
            ("$2b$05$short", "malformed"),
            ("$argon2id$v=19$m=65536,t=1,p=2$c2FsdHNhbHQ", "malformed"),
            ("$pbkdf2-sha256$10000$salt$YQ==", "malformed"),
            (&format!("$6$rounds=999999999$salt${sha}"), "too long"),
            (
                "$y$jNT$uZKXMv06fJkHLkbkbXEKG.$lOAkI0a1cUKVI1JIprCZi5Hn4zSQx6Bp42QFNWGs46/",
                "too long",
            ),
            (
                "$2b$31$flY6Vgquz/w0r2oLFfcMjO9y3z9qpDmls1Ay/jn3twKGcvfG.65NW",
                "too long",
            ),
            (
                "$argon2id$v=19$m=4194304,t=9,p=1$c2FsdHNhbHQ$LY/sX2iyvbOhI7UhR7Ecg/auJCVerSWQrehe/86DNXA",
                "too long",
            ),
            (
                "$pbkdf2-sha256$4000000000$E86a9YMX3zC7$LY/sX2iyvbOhI7UhR7Ecg/auJCVerSWQrehe/86DNXA=",
                "too long",
            ),
        ] {
            let refused = check(hash).unwrap_err();
            assert!(refused.contains(reason), "{hash}: {refused}");
            assert!(!verify("old password", hash));
        }
    }
}
