//! Public SSH keys in the forms that customers send.
//!
//! The registry accepts only lines of OpenSSH: members of different versions must apply a command in the same way.
//! So keys are converted before they become part of a command, which also keeps private keys out of the Raft log.
//!
//! A further type of key needs a cluster version: P-384 and P-521 need 0.4. Keys with options are refused, since they
//! would lose their limits.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::key_file::PUTTY_START;
use crate::limits::{ACCOUNT_KEYS_MAX_COUNT, SSH_KEY_MAX_BYTES};
use crate::registry::SshKey;
use crate::text_file::{self, MARK};

/// Longest name of an algorithm (RFC 4251 §6).
const TYPE_MAX_BYTES: usize = 64;
/// Longest text: room for all keys of an account, and as much for comments.
const TEXT_MAX_BYTES: usize = 2 * ACCOUNT_KEYS_MAX_COUNT * SSH_KEY_MAX_BYTES;
const IS_PRIVATE: &str = "it is a private key, which must stay with its owner, so replace the pair; the public key \
                          is in the .pub file, or printed by ssh-keygen -y -f FILE or puttygen -L FILE";

/// Returns the keys of a text as lines of OpenSSH.
///
/// # Errors
///
/// Returns the first fault as a text that follows the name of a field. It never quotes a key.
pub fn normalize(text: &str) -> Result<String, String> {
    if text.trim().len() > TEXT_MAX_BYTES {
        return Err(format!("longer than {TEXT_MAX_BYTES} bytes"));
    }
    let keys = split(text).into_iter();
    let keys = keys.map(|(line, key)| key.map_err(|cause| format!("line {line}: {cause}")));
    let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
    if keys.is_empty() {
        return Err("it has no key; expected a line such as ssh-ed25519 AAAA…".to_owned());
    }
    Ok(keys.join("\n"))
}

/// Returns each key of a text with the number of its first line: as a line of OpenSSH, or its fault.
///
/// Accepts lines of OpenSSH and blocks of RFC 4716, and skips comments.
#[must_use]
pub fn split(text: &str) -> Vec<(usize, Result<String, String>)> {
    let text = text_file::decode_lossy(text.as_bytes());
    // `cat` joins a block without a final line break to the next key.
    let text = text.replace("END SSH2 PUBLIC KEY --------", "END SSH2 PUBLIC KEY ----\n----");
    let mut lines = (1..).zip(text.lines().map(|line| line.trim().trim_start_matches(MARK)));
    let mut keys = Vec::new();
    while let Some((number, line)) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if line.starts_with(PUTTY_START) {
            keys.push((number, Err(IS_PRIVATE.to_owned())));
            break;
        }
        let key = if line.starts_with("----") {
            let block = lines.by_ref().map(|(_, line)| line);
            let block: Vec<_> = block.take_while(|line| !line.starts_with("----")).collect();
            convert_block(line, &block)
        } else {
            check_line(line)
        };
        keys.push((number, key));
    }
    keys
}

fn check_line(line: &str) -> Result<String, String> {
    let Err(cause) = SshKey::parse_line(line) else {
        return Ok(line.to_owned());
    };
    // Mail programs replace spaces by those that do not break.
    let words: Vec<_> = line.split_whitespace().collect();
    if SshKey::parse_line(&words.join(" ")).is_ok() {
        return Ok(words.join(" "));
    }
    let is_type = |word: &&str| {
        word.len() <= TYPE_MAX_BYTES
            && ["ssh-", "ecdsa-", "sk-"]
                .iter()
                .any(|start| word.starts_with(start))
    };
    Err(
        match words.into_iter().enumerate().find(|(_, word)| is_type(word)) {
            Some((0, kind)) if SshKey::TYPES.contains(&kind) => cause,
            Some((0, kind)) => format!(
                "the type {kind:?} is not supported; expected {}, for example from ssh-keygen -t ed25519",
                SshKey::TYPES.join(", ")
            ),
            Some((_, kind)) => {
                format!("it has options or a host name before {kind:?}, which have no equivalent")
            }
            None => format!("{cause} on one line, or a block of RFC 4716"),
        },
    )
}

/// Converts the lines between `begin` and the end of a block.
fn convert_block(begin: &str, lines: &[&str]) -> Result<String, String> {
    let pem = |format| format!("it is a PEM key; convert it with ssh-keygen -i -m {format} -f FILE");
    match begin.trim_matches(['-', ' ']) {
        label if label.contains("PRIVATE KEY") => Err(IS_PRIVATE.to_owned()),
        "BEGIN SSH2 PUBLIC KEY" => convert_rfc4716(lines),
        "BEGIN PUBLIC KEY" => Err(pem("PKCS8")),
        "BEGIN RSA PUBLIC KEY" => Err(pem("PEM")),
        "BEGIN CERTIFICATE" => Err("it is a certificate for TLS; expected a public key for SSH".to_owned()),
        _ => Err("it is neither a line of OpenSSH nor the first line of a block of RFC 4716".to_owned()),
    }
}

fn convert_rfc4716(lines: &[&str]) -> Result<String, String> {
    // A backslash continues a header (RFC 4716 §3.3).
    let text = lines.join("\n").replace("\\\n", "");
    let (headers, digits): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.contains(':'));
    let mut headers = headers.iter().filter_map(|line| line.split_once(':'));
    let comment = headers.find(|(name, _)| name.eq_ignore_ascii_case("Comment"));
    let comment = comment.map_or("", |(_, value)| value.trim().trim_matches('"'));
    let digits = digits.concat();
    let kind = STANDARD.decode(&digits).ok().and_then(|blob| {
        let (length, rest) = blob.split_first_chunk()?;
        let kind = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        String::from_utf8(kind.to_vec()).ok()
    });
    let kind = kind.ok_or("the block of RFC 4716 is damaged; copy it again")?;
    check_line(format!("{kind} {digits} {comment}").trim_end())
}
