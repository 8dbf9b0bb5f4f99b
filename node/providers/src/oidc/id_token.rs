//! Verifies an ID token (OpenID Connect Core 1.0 §3.1.3.7), and reads the person from its claims.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use filegrid_base::error::Error;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::limits::{CLOCK_SKEW_S, TEXT_MAX_BYTES};
use crate::{Person, ProviderSettings};

/// Keys that are tried. Each try of a large RSA key takes a millisecond.
const KEYS_MAX_COUNT: usize = 16;

pub(crate) type Claims = Map<String, Value>;

/// Public keys of a provider (RFC 7517 §5).
#[derive(Deserialize)]
pub(crate) struct KeySet {
    keys: Vec<Value>,
}

impl KeySet {
    /// Returns the keys for signatures, except those with another ID and those of unknown kinds.
    pub(crate) fn usable(&self, id: Option<&str>) -> impl Iterator<Item = DecodingKey> {
        let is_wanted = move |key: &&Value| {
            let text = |name| key.get(name).and_then(Value::as_str);
            text("use") != Some("enc")
                && text("kty") != Some("oct")
                && id.zip(text("kid")).is_none_or(|(wanted, own)| wanted == own)
        };
        self.keys
            .iter()
            .filter(is_wanted)
            .filter_map(parse_key)
            .take(KEYS_MAX_COUNT)
    }
}

/// Parses a public key.
///
/// Some providers write numbers of RSA in plain Base64, or with a zero in front (RFC 7518 §6.3.1.1).
fn parse_key(key: &Value) -> Option<DecodingKey> {
    if key.get("kty")? != "RSA" {
        return DecodingKey::from_jwk(&Jwk::deserialize(key).ok()?).ok();
    }
    let number = |name: &str| {
        let text = key.get(name)?.as_str()?.trim_end_matches('=');
        let bytes = BASE64_URL_SAFE_NO_PAD
            .decode(text.replace('+', "-").replace('/', "_"))
            .ok()?;
        Some(
            bytes
                .into_iter()
                .skip_while(|byte| *byte == 0)
                .collect::<Vec<_>>(),
        )
    };
    Some(DecodingKey::from_rsa_raw_components(&number("n")?, &number("e")?))
}

/// Returns the claims of a token for this client and this login.
pub(crate) fn verify(
    token: &str,
    keys: &KeySet,
    settings: &ProviderSettings,
    nonce: &str,
    now_s: u64,
) -> Result<Claims, Error> {
    let refused = |reason: &str| Error::Unauthorized(format!("the provider's token is not valid: {reason}"));
    let header = decode_header(token).map_err(|_| {
        refused("it is encrypted, or has no signature of a known kind; choose RS256 or ES256 at the provider")
    })?;
    // Whoever knows the secret of the client could sign with these.
    if matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
        return Err(refused(
            "it is signed with a shared secret; choose RS256 or ES256 at the provider",
        ));
    }
    let mut rules = Validation::new(header.alg);
    rules.required_spec_claims.clear();
    (rules.validate_exp, rules.validate_aud) = (false, false);
    let mut keys = keys.usable(header.kid.as_deref());
    let decoded = keys.find_map(|key| decode::<Claims>(token, &key, &rules).ok());
    let claims = decoded
        .ok_or_else(|| refused("no key of the provider has signed it"))?
        .claims;
    check_claims(&claims, settings, nonce, now_s).map_err(refused)?;
    Ok(claims)
}

fn check_claims(
    claims: &Claims,
    settings: &ProviderSettings,
    nonce: &str,
    now_s: u64,
) -> Result<(), &'static str> {
    let text = |name| claims.get(name).and_then(Value::as_str);
    let client = &settings.client_id;
    Err(if text("iss") != Some(&settings.issuer) {
        "it has another issuer"
    } else if !texts(claims.get("aud")).contains(client) || text("azp").is_some_and(|party| party != client) {
        "it is meant for another client"
    } else if time_s(claims, "exp").is_none_or(|end_s| end_s.saturating_add(CLOCK_SKEW_S) <= now_s)
        || time_s(claims, "nbf").is_some_and(|start_s| start_s > now_s + CLOCK_SKEW_S)
    {
        "it has expired or is not valid yet; compare the clocks"
    } else if text("nonce") != Some(nonce) {
        "it belongs to another login"
    } else if text("sub").is_none_or(|subject| subject.is_empty() || subject.len() > TEXT_MAX_BYTES) {
        "it names nobody"
    } else {
        return Ok(());
    })
}

fn time_s(claims: &Claims, name: &str) -> Option<u64> {
    claims.get(name)?.as_f64().map(|time_s| time_s as u64)
}

/// Returns a claim by its name, which may be a URL with dots, or else by a dotted path.
fn find<'c>(claims: &'c Claims, path: &str) -> Option<&'c Value> {
    let nested = || {
        let (first, rest) = path.split_once('.')?;
        find(claims.get(first)?.as_object()?, rest)
    };
    claims.get(path).or_else(nested).filter(|value| !value.is_null())
}

/// Returns a text, the texts of a list, or the keys of an object: groups come in all these forms.
fn texts(value: Option<&Value>) -> Vec<String> {
    match value {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        Some(Value::Object(object)) => object.keys().cloned().collect(),
        _ => Vec::new(),
    }
}

/// Returns true if the rules depend on groups that the claims lack.
fn lacks_groups(claims: &Claims, settings: &ProviderSettings) -> bool {
    let mut rules = settings.rules.iter().enumerate();
    rules.any(|(index, rule)| rule.group != "*" && (index == 0 || !rule.grant.folders.is_empty()))
        && find(claims, &settings.groups_claim).is_none()
}

/// Returns true if the claims have all that a login needs.
pub(crate) fn is_complete(claims: &Claims, settings: &ProviderSettings) -> bool {
    find(claims, &settings.name_claim).is_some() && !lacks_groups(claims, settings)
}

/// Returns true if a person can log in without UserInfo: with a name, and a rule that needs no group.
pub(crate) fn suffices(claims: &Claims, settings: &ProviderSettings) -> bool {
    find(claims, &settings.name_claim).is_some() && settings.rule_for(&[]).is_some()
}

impl Person {
    pub(crate) fn of(claims: &Claims, settings: &ProviderSettings) -> Result<Self, Error> {
        let has_too_many = find(claims, "_claim_names.groups").is_some() || claims.contains_key("hasgroups");
        if has_too_many && lacks_groups(claims, settings) {
            return Err(Error::Unauthorized(
                "the provider has left out your groups, because there are too many (above 200 in Entra ID); \
                 an administrator must let it send only the groups that are assigned to the application"
                    .to_owned(),
            ));
        }
        let claim = &settings.name_claim;
        let full_name = find(claims, claim).and_then(Value::as_str);
        let name = full_name.and_then(|name| name.split('@').next());
        let name = name
            .map(str::trim)
            .filter(|name| (1..=TEXT_MAX_BYTES).contains(&name.len()) && !name.contains(char::is_control));
        let missing = || {
            Error::Unauthorized(format!(
                "the provider has sent no name as {claim}; check nameClaim and scope"
            ))
        };
        Ok(Self {
            subject: claims
                .get("sub")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned(),
            name: name.ok_or_else(missing)?.to_owned(),
            full_name: full_name.unwrap_or_default().trim().to_owned(),
            groups: texts(find(claims, &settings.groups_claim)),
            authenticated_s: time_s(claims, "auth_time"),
        })
    }

    /// Returns the reason to show if no rule matches.
    #[must_use]
    pub fn refusal(&self) -> &'static str {
        if self.groups.is_empty() {
            "the provider has sent none of your groups; ask your administrator to check them, groupsClaim and scope"
        } else {
            "none of your groups has access; ask your administrator"
        }
    }
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::json;

    use super::*;

    fn settings(groups_claim: &str) -> ProviderSettings {
        let settings = json!({
            "name": "a", "kind": "oidc", "issuer": "https://id.example", "clientId": "files",
            "groupsClaim": groups_claim, "rules": [{"group": "staff", "role": "viewer"}],
        });
        serde_json::from_value(settings).unwrap()
    }

    fn claims(changes: &Value) -> Claims {
        let usual = json!({
            "iss": "https://id.example", "aud": "files", "exp": 2000, "nonce": "n", "sub": "7",
            "preferred_username": "anna@example.com",
        });
        let mut claims = usual.as_object().unwrap().clone();
        claims.extend(changes.as_object().unwrap().clone());
        claims
    }

    fn new_key() -> (EncodingKey, Value) {
        let pair = Ed25519KeyPair::generate().unwrap();
        let public =
            json!({"kty": "OKP", "crv": "Ed25519", "x": BASE64_URL_SAFE_NO_PAD.encode(pair.public_key())});
        (
            EncodingKey::from_ed_der(pair.to_pkcs8().unwrap().as_ref()),
            public,
        )
    }

    #[test]
    fn a_token_must_be_for_this_issuer_client_login_and_time() {
        let (key, public) = new_key();
        let keys = KeySet {
            keys: vec![json!({"kty": "new"}), new_key().1, public],
        };
        let is_valid = |changes: &Value| {
            let token = encode(&Header::new(Algorithm::EdDSA), &claims(changes), &key).unwrap();
            verify(&token, &keys, &settings("groups"), "n", 1000).is_ok()
        };
        for changes in [
            json!({}),
            json!({"aud": ["other", "files"], "azp": "files"}),
            json!({"exp": 950}),
        ] {
            assert!(is_valid(&changes), "{changes}");
        }
        for changes in [
            json!({"iss": "https://id.example/"}),
            json!({"aud": "other"}),
            json!({"aud": ["other", "files"], "azp": "other"}),
            json!({"exp": 940}),
            json!({"exp": null}),
            json!({"nbf": 1100}),
            json!({"nonce": "m"}),
            json!({"nonce": null}),
            json!({"sub": ""}),
        ] {
            assert!(!is_valid(&changes), "{changes}");
        }
    }

    #[test]
    fn only_a_public_key_of_the_provider_counts() {
        let shared = json!({"kty": "oct", "k": BASE64_URL_SAFE_NO_PAD.encode("secret")});
        let (keys, claims) = (
            KeySet {
                keys: vec![new_key().1, shared],
            },
            claims(&json!({})),
        );
        let part = |json: String| BASE64_URL_SAFE_NO_PAD.encode(json);
        for token in [
            encode(&Header::new(Algorithm::EdDSA), &claims, &new_key().0).unwrap(),
            encode(
                &Header::new(Algorithm::HS256),
                &claims,
                &EncodingKey::from_secret(b"secret").unwrap(),
            )
            .unwrap(),
            format!(
                "{}.{}.",
                part(json!({"alg": "none"}).to_string()),
                part(json!(claims).to_string())
            ),
        ] {
            assert!(
                verify(&token, &keys, &settings("groups"), "n", 1000).is_err(),
                "{token}"
            );
        }
    }

    #[test]
    fn keys_of_rsa_are_read_in_the_forms_of_careless_providers() {
        use aws_lc_rs::rsa::{KeyPair, KeySize};
        let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let part = |json: Value| BASE64_URL_SAFE_NO_PAD.encode(json.to_string());
        let signed = [json!({"alg": "RS256", "kid": "a"}), json!(claims(&json!({})))]
            .map(part)
            .join(".");
        let (padding, random) = (
            &aws_lc_rs::signature::RSA_PKCS1_SHA256,
            aws_lc_rs::rand::SystemRandom::new(),
        );
        let mut signature = [0; 256];
        pair.sign(padding, &random, signed.as_bytes(), &mut signature)
            .unwrap();
        let token = format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature));
        // In DER, nine bytes precede the modulus.
        let modulus = &pair.public_key().as_ref()[9..265];
        let usual = BASE64_URL_SAFE_NO_PAD.encode(modulus);
        let careless = base64::prelude::BASE64_STANDARD.encode([&[0], modulus].concat());
        for (modulus, id, is_valid) in [
            (&usual, Some("a"), true),
            (&careless, Some("a"), true),
            (&usual, None, true),
            (&usual, Some("b"), false),
        ] {
            let keys = vec![json!({"kty": "RSA", "kid": id, "n": modulus, "e": "AQAB"})];
            let verified = verify(&token, &KeySet { keys }, &settings("groups"), "n", 1000);
            assert_eq!(verified.is_ok(), is_valid, "{modulus} {id:?}");
        }
    }

    #[test]
    fn groups_are_found_in_the_forms_of_common_providers() {
        for (claim, changes) in [
            ("groups", json!({"groups": ["staff"]})),
            ("groups", json!({"groups": "staff"})),
            (
                "realm_access.roles",
                json!({"realm_access": {"roles": ["staff", 7]}}),
            ),
            (
                "https://a.example/roles",
                json!({"https://a.example/roles": {"staff": {}}}),
            ),
        ] {
            let person = Person::of(&claims(&changes), &settings(claim)).unwrap();
            assert_eq!(
                (person.name, person.groups),
                ("anna".to_owned(), vec!["staff".to_owned()])
            );
        }
    }

    #[test]
    fn too_many_groups_are_named_as_the_cause() {
        let claims = claims(&json!({"_claim_names": {"groups": "src1"}}));
        let error = Person::of(&claims, &settings("groups")).unwrap_err();
        assert!(error.to_string().contains("too many"), "{error}");
    }
}
