//! Makes text safe for logs and terminals: escapes control characters, and hides secrets.
//!
//! The formatters of the logs and the output of `filegridctl` call this. Code that logs or prints a value does not.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Length below which a word is too short to be a secret, or most of one.
const SECRET_MIN_BYTES: usize = 16;
/// Length of the secret in the URL of a share link.
const SHARE_SECRET_BYTES: usize = 22;
/// Length of a SecretKey or an operator's token behind its prefix.
const KEY_BYTES: usize = 40;
/// Prefix of the signing secret of a webhook, which is Base64 with `+` and `/`.
const WEBHOOK_PREFIX: &str = "whsec_";

/// Returns true for a character that can end a line, control a terminal, or reorder the text around it.
#[must_use]
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes the [unsafe](is_unsafe) characters as Rust does, so that the text is one line.
#[must_use]
pub fn escape(text: &str) -> Cow<'_, str> {
    replace_unsafe(text, |to, character| to.extend(character.escape_default()))
}

/// Works like [`escape`], but keeps the line feeds.
#[must_use]
pub fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}

/// Escapes the [unsafe](is_unsafe) characters that JSON allows in strings. The values stay the same.
///
/// `json` has no line break or tab between its values.
#[must_use]
pub fn escape_json(json: &str) -> Cow<'_, str> {
    replace_unsafe(json, |to, character| {
        // Writing to a String cannot fail.
        let _ = write!(to, "\\u{:04x}", u32::from(character));
    })
}

fn replace_unsafe(text: &str, write: impl Fn(&mut String, char)) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if is_unsafe(character) {
            write(&mut escaped, character);
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Replaces each secret that filegrid creates by `…`, wherever it stands in a text.
///
/// These are the URLs of share links, signed links and resumable uploads, tokens, SecretKeys and the secrets of
/// webhooks. Passwords have no form by which they could be found. The time is linear in the length of the text.
#[must_use]
pub fn hide_secrets(text: &str) -> Cow<'_, str> {
    let bytes = text.as_bytes();
    let (mut shown, mut copied) = (String::new(), 0);
    let (mut at, mut previous) = (0, "");
    while at + SECRET_MIN_BYTES <= bytes.len() {
        let start = match bytes.get(at) {
            // Escapes such as `%2F` and `\n` separate words too.
            Some(b'%') => at + 1 + run_bytes(bytes, at + 1, 2, |byte| byte.is_ascii_hexdigit()),
            Some(b'\\') => at + 1 + run_bytes(bytes, at + 1, 1, |byte| b"nrt".contains(&byte)),
            _ => at,
        };
        let mut end = start + run_bytes(bytes, start, usize::MAX, is_base64url);
        let Some((before, word)) = text.get(..start).zip(text.get(start..end)) else {
            at += 1;
            continue;
        };
        let secret_start = if word.starts_with(WEBHOOK_PREFIX) {
            end += run_bytes(bytes, end, usize::MAX, |byte| {
                is_base64url(byte) || b"+/=".contains(&byte)
            });
            Some(start + WEBHOOK_PREFIX.len()).filter(|secret| end - secret >= SECRET_MIN_BYTES)
        } else {
            secret_offset(before, previous, word).map(|offset| start + offset)
        };
        if let Some(secret_start) = secret_start {
            shown.extend([text.get(copied..secret_start).unwrap_or_default(), "…"]);
            copied = end;
        }
        if !word.is_empty() {
            previous = word;
        }
        at = end.max(at + 1);
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    Cow::Owned(shown + text.get(copied..).unwrap_or_default())
}

/// Returns the offset at which the secret begins in a word of Base64url; `None` if the word has none.
///
/// `before` is all text in front of the word, and `previous` its last word.
fn secret_offset(before: &str, previous: &str, word: &str) -> Option<usize> {
    if word.len() < SECRET_MIN_BYTES {
        return None;
    }
    // This tells most names of files from a secret that has lost or gained some characters.
    let looks_random = || {
        word.bytes().any(|byte| byte.is_ascii_uppercase())
            && word.bytes().any(|byte| byte.is_ascii_lowercase())
    };
    if let Some(key) = word.strip_prefix("sk_").or_else(|| word.strip_prefix("op_"))
        && key.len() >= KEY_BYTES - 8
        && looks_random()
    {
        return Some(word.len() - key.len());
    }
    let is_secret = match before
        .strip_suffix('.')
        .and_then(|rest| rest.strip_suffix(previous))
    {
        // The header and the claims of a JWT begin with `{"`. An encrypted text is `v1.KEY.BYTES`.
        Some(rest) if previous.starts_with("eyJ") || (previous.len() == 8 && rest.ends_with("v1.")) => true,
        _ => {
            previous.eq_ignore_ascii_case("s")
                && ["/", "%2F", "%2f"].iter().any(|slash| before.ends_with(slash))
                && (word.len() == SHARE_SECRET_BYTES || looks_random())
        }
    };
    is_secret.then_some(0)
}

fn is_base64url(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_'
}

/// Returns the number of consecutive bytes from `start` on that have a property, at most `max`.
fn run_bytes(bytes: &[u8], start: usize, max: usize, has_property: impl Fn(u8) -> bool) -> usize {
    let rest = bytes.get(start..).unwrap_or_default().iter().take(max);
    rest.take_while(|byte| has_property(**byte)).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn secrets_are_hidden_wherever_they_stand() {
        let share = "Qm9vay1vZi1zZWNyZXRzLg";
        let key = "Qm9vay1vZi1zZWNyZXRzLgQm9vay1vZi1zZWNy-_";
        for (text, shown) in [
            (format!("//s/{share}"), "//s/…"),
            (format!("no route /x/s//{share}/files"), "no route /x/s//…/files"),
            (format!("ü/S/{share}x, /s/{share}"), "ü/S/…, /s/…"),
            (format!("?url=%2Fs%2F{share}&a"), "?url=%2Fs%2F…&a"),
            (format!("/x/l/v1.0a1b2c3d.{key}/y"), "/x/l/v1.0a1b2c3d.…/y"),
            (format!("Bearer%20eyJhbGc.eyJ{key}.{key}"), "Bearer%20eyJhbGc.….…"),
            (
                format!("user=\"sk_{key}\" a\\nop_{key}"),
                "user=\"sk_…\" a\\nop_…",
            ),
            (format!("whsec_a+b/{key}= next"), "whsec_… next"),
        ] {
            assert_eq!(hide_secrets(&text), shown);
        }
    }

    #[test]
    fn names_of_files_stay() {
        for text in [
            "/s/quarterly-report-2026-final.pdf",
            "/docs/Qm9vay1vZi1zZWNyZXRzLg",
            "/task_2026_12_23_Export_of_all_customers_and_orders.csv",
            "/v1.2.Release-Notes-For-Customers 100% \\",
        ] {
            assert!(matches!(hide_secrets(text), Cow::Borrowed(_)), "{text}");
        }
    }

    #[test]
    fn escapes_look_like_those_of_rust() {
        assert_eq!(
            escape("ü \"a\"\n\u{1b}[2J\u{202e}"),
            "ü \"a\"\\n\\u{1b}[2J\\u{202e}"
        );
    }

    proptest! {
        #[test]
        fn escaped_text_is_safe_and_json_keeps_its_value(text in "(.|[\n\u{1b}\u{7f}\u{9b}\u{2028}])*") {
            prop_assert!(!escape(&text).contains(is_unsafe));
            let json = serde_json::to_string(&text).unwrap();
            let json = escape_json(&json);
            prop_assert!(!json.contains(is_unsafe));
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }

        #[test]
        fn no_surrounding_text_reveals_a_share_link(
            before in "[a-z%\\\\./ü ]{0,20}",
            secret in "[A-Za-z0-9_-]{22}",
            after in "([/ ?ü].{0,20})?",
        ) {
            let text = format!("{before}/s/{secret}{after}");
            prop_assert!(!hide_secrets(&text).contains(&secret));
        }
    }
}
