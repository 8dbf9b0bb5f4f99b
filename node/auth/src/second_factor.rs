//! Second factor: recovery codes, and those of RFC 6238 with its defaults, which all apps support.
//!
//! A used code is a write to the registry, so it works once in the cluster. Such logins therefore need a leader.

use std::net::{IpAddr, Ipv6Addr};

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::{digest, hmac, rand};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_common::credentials::hash_key;
use filegrid_common::registry::{Account, OneTimeCode, RegistryCommand, Totp};
use filegrid_tree::{AssociationId, Protocol};

use super::{AccountPrincipal, Login, RegistryWriter, SecretBox};
use crate::limits::RECOVERY_CODES_COUNT;

const STEP_S: u64 = 30;
/// Length of a secret, as RFC 4226 §4 recommends.
const SECRET_BYTES: usize = 20;
/// Random bytes of a recovery code: too many to be found from its fast hash.
const RECOVERY_BYTES: usize = 10;

/// Second factor that its owner has not confirmed yet. Only the client keeps it.
pub struct Enrolment {
    /// Secret in Base32, for the authenticator app.
    pub secret: String,
    /// The same, encrypted for this version of this account.
    pub sealed: String,
}

impl Enrolment {
    /// Creates a secret for an account.
    ///
    /// # Errors
    ///
    /// [`Error::Internal`] if the system provides no random bytes.
    pub fn begin(secrets: &SecretBox, account: &Account) -> Result<Self, Error> {
        let secret = random::<SECRET_BYTES>()?;
        Ok(Self {
            secret: base32(&secret),
            sealed: secrets.seal(&enrolment_context(account), &secret)?,
        })
    }

    /// Returns the second factor and its recovery codes, if `code` proves that an app has the secret.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`], which names the field.
    pub fn confirm(
        secrets: &SecretBox,
        account: &Account,
        sealed: &str,
        code: &str,
    ) -> Result<(Totp, Vec<String>), Error> {
        let refused = |detail: &str| Error::BadRequest(detail.to_owned());
        let secret = secrets.unseal(&enrolment_context(account), sealed);
        let secret = secret
            .map_err(|_| refused("enrolment: it is not valid for the account any more; begin again"))?;
        let last_step = step_of(&secret, &normalize(code), clock::now_s());
        let last_step =
            last_step.ok_or_else(|| refused("code: it is not right; check the clock of the device"))?;
        let codes = (0..RECOVERY_CODES_COUNT)
            .map(|_| random::<RECOVERY_BYTES>().map(|bytes| grouped(&base32(&bytes))));
        let codes: Vec<_> = codes.collect::<Result<_, _>>()?;
        let totp = Totp {
            sealed: secrets.seal(&context(account.association, account.id), &secret)?,
            last_step,
            recovery_hashes: codes.iter().map(|code| hash_key(&normalize(code))).collect(),
        };
        Ok((totp, codes))
    }
}

impl Login {
    /// Works like [`Login::account`] where a person can enter a code, and enrol a second factor.
    ///
    /// # Errors
    ///
    /// Also [`Error::CodeRequired`], and [`Error::Unauthorized`] for a wrong or used code.
    pub async fn account_with_code(
        &self,
        registrar: &RegistryWriter,
        login: &str,
        (password, code): (String, Option<&str>),
        peer: IpAddr,
    ) -> Result<AccountPrincipal, Error> {
        let (found, principal) = self.first_factor(login, password, peer, Protocol::Api).await?;
        let (association, id) = (principal.association, principal.id);
        let Some(totp) = found
            .account
            .logins
            .totp
            .as_ref()
            .filter(|_| principal.app_password.is_none())
        else {
            return Ok(principal);
        };
        let code = normalize(code.unwrap_or_default());
        if code.is_empty() {
            return Err(Error::CodeRequired);
        }
        let context = context(association, id);
        let guess = self.throttle.admit(address_of(&context), &context).await?;
        let hash = hash_key(&code);
        let proof = if totp.recovery_hashes.contains(&hash) {
            Some(OneTimeCode::Recovery(hash))
        } else {
            let secret = self.secrets.unseal(&context, &totp.sealed)?;
            step_of(&secret, &code, clock::now_s()).map(OneTimeCode::Step)
        };
        if let Some(code) = proof {
            match registrar
                .submit(RegistryCommand::UseCode {
                    association,
                    id,
                    code,
                })
                .await
            {
                Ok(_) => {
                    guess.succeeded();
                    return Ok(principal);
                }
                Err(Error::Conflict(_) | Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        guess.failed();
        Err(Error::Unauthorized(
            "the code is not right, or was used already".to_owned(),
        ))
    }
}

/// Returns the context in which the secret of an account is encrypted.
pub(super) fn context(association: AssociationId, id: u64) -> String {
    format!("totp/{association}/{id}")
}

fn enrolment_context(account: &Account) -> String {
    format!(
        "enrolment/{}/{}/{}",
        account.association, account.id, account.version
    )
}

/// Returns an address for an account in the throttle, so that guesses of all networks add up.
///
/// It is in 100::/8, which no client has.
fn address_of(context: &str) -> IpAddr {
    let sum = digest::digest(&digest::SHA256, context.as_bytes());
    let mut octets: [u8; 16] = sum.as_ref().first_chunk().copied().unwrap_or_default();
    octets[0] = 1;
    Ipv6Addr::from(octets).into()
}

/// Returns the time step of a code. The neighbours of the present one count, for clocks that differ.
fn step_of(secret: &[u8], code: &str, now_s: u64) -> Option<u64> {
    let (key, now) = (
        hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret),
        now_s / STEP_S,
    );
    let is_right =
        |step: &u64| verify_slices_are_equal(code_of(&key, *step).as_bytes(), code.as_bytes()).is_ok();
    (now.saturating_sub(1)..=now + 1).rfind(is_right)
}

/// Returns the six digits of RFC 4226 §5.3.
fn code_of(key: &hmac::Key, step: u64) -> String {
    let tag = hmac::sign(key, &step.to_be_bytes());
    let offset = tag.as_ref().last().map_or(0, |last| usize::from(last & 0xf));
    let bytes = tag.as_ref().iter().skip(offset).take(4);
    let number = bytes.fold(0, |number, byte| number << 8 | u32::from(*byte));
    format!("{:06}", (number & 0x7fff_ffff) % 1_000_000)
}

/// Removes what people type or copy along with a code.
fn normalize(code: &str) -> String {
    let kept = code
        .chars()
        .filter(|letter| !letter.is_whitespace() && *letter != '-');
    kept.map(|letter| letter.to_ascii_uppercase()).collect()
}

fn grouped(code: &str) -> String {
    let groups: Vec<_> = code.as_bytes().chunks(4).map(String::from_utf8_lossy).collect();
    groups.join("-")
}

/// Encodes a multiple of five bytes as RFC 4648 §6 does.
fn base32(bytes: &[u8]) -> String {
    let letter = |digit: u8| {
        char::from(if digit < 26 {
            b'A' + digit
        } else {
            b'2' + digit - 26
        })
    };
    let groups = bytes
        .chunks(5)
        .map(|group| group.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)));
    let digits = groups.flat_map(|bits| (0..8).rev().map(move |place| (bits >> (5 * place) & 31) as u8));
    digits.map(letter).collect()
}

fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(|_| Error::Internal("the system provides no random bytes".to_owned()))?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &[u8] = b"12345678901234567890";

    #[test]
    fn codes_are_those_of_rfc_6238() {
        for (time_s, code) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(step_of(SECRET, code, time_s), Some(time_s / 30));
        }
    }

    #[test]
    fn a_code_works_for_one_step_before_and_after_its_own() {
        let found = [-60, -30, 30, 60]
            .map(|skew_s| step_of(SECRET, "081804", 1_111_111_109_u64.saturating_add_signed(skew_s)));
        assert_eq!(found.map(|step| step.is_some()), [false, true, true, false]);
    }

    #[test]
    fn secrets_are_in_base32() {
        assert_eq!(base32(SECRET), "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ");
        assert_eq!(normalize(&grouped("gezdgnbv")), "GEZDGNBV");
    }
}
