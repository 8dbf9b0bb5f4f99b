//! Virtual users of vsftpd.

use std::collections::HashSet;
use std::path::Path;

use filegrid_common::registry::Access;

use super::vsftpd_conf::VsftpdConf;
use super::{OldAccount, OldPassword, content_lines, read_text};

/// Name and password of a user.
type Login = (String, Option<OldPassword>);
/// Number of a line, and what was expected there. A line is never quoted: it may be a password.
type LineFault = (usize, &'static str);

/// Reads the virtual users of vsftpd from a password file, or from the text of a Berkeley DB.
///
/// `settings` is `vsftpd.conf`.
///
/// # Errors
///
/// Message with the file and its fault.
pub fn read_vsftpd(users: &Path, settings: &Path) -> Result<Vec<OldAccount>, String> {
    let conf = VsftpdConf::read(settings)?;
    let text = read_text(users).map_err(|cause| {
        format!("{cause}; pass a password file, or the text that db_dump -p prints for a Berkeley DB")
    })?;
    let logins = logins(&text);
    let logins = logins
        .map_err(|(line, expected)| format!("{}, line {line}: expected {expected}", users.display()))?;
    let mut accounts = Vec::new();
    for (username, password) in logins {
        let mut account = OldAccount::new(&username, "/", Access::ReadOnly);
        account.password = password;
        let own = conf.apply(&mut account)?;
        let is_local = own.is_on("virtual_use_local_privs", false) || !own.is_on("guest_enable", false);
        own.set_rights(&mut account, is_local, Access::ReadWrite.into());
        match own.home(&username) {
            Some(home) => account.home = home,
            None => {
                account.refusal = Some(format!(
                    "its home directory is unknown: {} has no local_root, and this system has no user for it",
                    settings.display()
                ));
            }
        }
        accounts.push(account);
    }
    Ok(accounts)
}

/// Parses a list of users. Its first entry decides the format, which all others must have.
fn logins(text: &str) -> Result<Vec<Login>, LineFault> {
    match content_lines(text).next() {
        Some((_, first)) if first.starts_with("VERSION=") => database_dump(text),
        Some((_, first)) if first.contains(':') => password_file(text),
        _ => database_source(text),
    }
}

/// Parses lines with a name, a hash and other fields.
fn password_file(text: &str) -> Result<Vec<Login>, LineFault> {
    let login = |(number, line): (usize, &str)| {
        let mut fields = line.split(':').map(str::trim);
        match (fields.next(), fields.next()) {
            (Some(name), Some(hash)) if is_name(name) => Ok((name.to_owned(), OldPassword::of_field(hash))),
            _ => Err((number, "NAME:HASH")),
        }
    };
    content_lines(text).map(login).collect()
}

/// Parses names and passwords on alternating lines, as `db_load -T` reads them.
fn database_source(text: &str) -> Result<Vec<Login>, LineFault> {
    let mut lines = (1..).zip(text.lines());
    let mut logins = Vec::new();
    while let Some((number, line)) = lines.next() {
        let name = line.trim();
        match name.strip_prefix('#') {
            // If the next line is the password of this user, it would become a name.
            Some(word) if word.starts_with(char::is_alphanumeric) && !word.contains(' ') => {
                return Err((
                    number,
                    "a name, or a comment with a space after #; delete both lines of a former user",
                ));
            }
            Some(_) => {}
            None if name.is_empty() => {}
            None => logins.push(database_login(number, name, lines.next().map(|(_, line)| line))?),
        }
    }
    // `db_load` keeps the last password of a name.
    let mut seen = HashSet::new();
    logins.reverse();
    logins.retain(|(name, _)| seen.insert(name.clone()));
    logins.reverse();
    Ok(logins)
}

/// Parses the output of `db_dump -p`.
fn database_dump(text: &str) -> Result<Vec<Login>, LineFault> {
    let mut lines = (1..).zip(text.lines()).filter(|(_, line)| !line.is_empty());
    let mut header = lines.by_ref().take_while(|(_, line)| line.trim() != "HEADER=END");
    if !header.any(|(_, line)| line.trim() == "format=print") {
        return Err((2, "format=print; run db_dump with -p"));
    }
    header.for_each(drop);
    let mut logins = Vec::new();
    while let Some((number, line)) = lines.next() {
        if line.trim() == "DATA=END" {
            return Ok(logins);
        }
        let password = lines.next().and_then(|(_, line)| line.strip_prefix(' '));
        logins.push(database_login(number, line.trim(), password)?);
    }
    Err((text.lines().count(), "DATA=END; the dump is incomplete"))
}

/// Parses the name in the line `number`, and the password in the next.
fn database_login(number: usize, name: &str, password: Option<&str>) -> Result<Login, LineFault> {
    if !is_name(name) {
        return Err((
            number,
            "NAME:HASH in all lines, or names and passwords on alternating lines",
        ));
    }
    let password = password.filter(|password| !password.is_empty());
    let password = unescape(password.ok_or((number + 1, "the password for the name in the line before"))?);
    let password = if matches!(password.as_str(), "*" | "!" | "!!") {
        None
    } else if is_hash(&password) {
        Some(OldPassword::Hash(password))
    } else {
        Some(OldPassword::Plain(password))
    };
    Ok((unescape(name), password))
}

/// Returns false for hashes, and for lines of configurations, JSON and HTML.
fn is_name(text: &str) -> bool {
    !text.is_empty() && !text.starts_with(['$', '[']) && !text.contains([':', '=', '{', '<', '"'])
}

/// Returns true if a password of the database looks like a hash, which must never become a password.
fn is_hash(text: &str) -> bool {
    let text = text.trim_start_matches('!');
    let is_digits = |text: &str| {
        text.bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
    };
    // The last digit of DES has only four bits.
    let is_des =
        text.len() == 13 && is_digits(text) && text.ends_with(|last| ".26AEIMQUYcgkosw".contains(last));
    let is_extended_des = text.len() == 20 && text.strip_prefix('_').is_some_and(is_digits);
    let has_method = text.starts_with('$') && text.matches('$').count() >= 3
        || text.starts_with('{') && text.contains('}');
    is_des || is_extended_des || has_method && text.len() > 20
}

/// Replaces `\\` and bytes such as `\c3` by what they stand for.
fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let escaped = after
            .get(..2)
            .and_then(|digits| std::str::from_utf8(digits).ok())
            .and_then(|digits| u8::from_str_radix(digits, 16).ok());
        let (byte, length) = match (first, after.first(), escaped) {
            (b'\\', Some(b'\\'), _) => (b'\\', 2),
            (b'\\', _, Some(byte)) => (byte, 3),
            _ => (*first, 1),
        };
        bytes.push(byte);
        rest = rest.get(length..).unwrap_or_default();
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_are_read_before_and_after_db_load() {
        // The first text was loaded by `db_load -T -t hash`, the second printed by `db_dump -p`.
        let source = "tom\nöffne dich: 1\\\\2\nfred\n#bar\n";
        let dump = "VERSION=3\nformat=print\ntype=hash\nh_nelem=2\ndb_pagesize=4096\nHEADER=END\n tom\n \
                    \\c3\\b6ffne dich: 1\\\\2\n fred\n #bar\nDATA=END\n";
        let login = |name: &str, password: &str| {
            let password = OldPassword::Plain(password.to_owned());
            (name.to_owned(), Some(password))
        };
        let expected = vec![login("tom", "öffne dich: 1\\2"), login("fred", "#bar")];
        let spaced = format!(
            "# users: all\n\ntom\nrevoked\n{}\n",
            source.replace("fred", "\nfred")
        );
        for text in [source, dump, &spaced] {
            assert_eq!(logins(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_list_that_fits_no_format_is_refused_with_its_line() {
        for (text, line) in [
            ("anna:$1$a$b\nbert\n", 2),
            ("anna\nsecret\nbert:$1$a$b\nx\n", 3),
            ("anna\n\nsecret\n", 2),
            ("anna\nsecret\nbert\n", 4),
            ("#anna\nsecret\n#bert\nsecret\n", 1),
            ("listen=YES\nwrite_enable=YES\n", 1),
            ("VERSION=3\nformat=bytevalue\nHEADER=END\n 61\n 62\nDATA=END\n", 2),
            ("VERSION=3\nformat=print\nHEADER=END\n a\n b\n", 5),
        ] {
            assert_eq!(logins(text).unwrap_err().0, line, "{text}");
        }
    }
}
