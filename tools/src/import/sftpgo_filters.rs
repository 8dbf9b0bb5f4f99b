//! Filters of a user of SFTPGo for protocols, file patterns and login methods.

use filegrid_common::registry::Restrictions;
use serde_json::Value;

use super::sftpgo::{NO_EQUIVALENT, items};
use super::{Equivalent, OldAccount};

/// Applies the filters of a user and of its groups.
pub(super) fn apply_filters(filters: &[&Value], account: &mut OldAccount) {
    let all = |name: &str| -> Vec<&Value> { filters.iter().flat_map(|of| items(&of[name])).collect() };
    for name in ["denied_protocols", "file_patterns", "denied_login_methods"] {
        let values = all(name);
        let found = match name {
            _ if values.is_empty() => continue,
            "denied_protocols" => of_protocols(&values),
            "file_patterns" => of_patterns(&values),
            _ => of_login_methods(&values),
        };
        let Some(found) = found else {
            account.restrict(name, NO_EQUIVALENT);
            continue;
        };
        account
            .equivalents
            .extend(found.into_iter().map(|one| (name, one)));
    }
}

fn of_protocols(denied: &[&Value]) -> Option<Vec<Equivalent>> {
    let convert = |name: &&Value| match name.as_str()? {
        "SSH" => Some(vec!["sftp"]),
        "FTP" => Some(vec!["ftp", "ftps"]),
        "DAV" => Some(vec!["webdav"]),
        "HTTP" => Some(vec!["http"]),
        _ => None,
    };
    denied
        .iter()
        .map(|name| convert(name).map(Equivalent::DeniedProtocols))
        .collect()
}

/// Converts one rule for the whole home directory that hides no file.
fn of_patterns(rules: &[&Value]) -> Option<Vec<Equivalent>> {
    let [rule] = rules else { return None };
    if rule["path"] != "/" || rule["deny_policy"].as_u64().unwrap_or(0) != 0 {
        return None;
    }
    let patterns = |name: &str| {
        // A comma would split the pattern, and SFTPGo takes the `!` of `[!a]` for itself.
        let is_same = |text: &&str| !text.contains(',') && !text.contains("[!") && text.trim() == *text;
        let texts = items(&rule[name]).map(|text| text.as_str().filter(is_same).map(str::to_owned));
        texts.collect::<Option<Vec<_>>>()
    };
    let names = Restrictions {
        allowed_names: patterns("allowed_patterns")?,
        denied_names: patterns("denied_patterns")?,
        ..Restrictions::default()
    };
    names.check().ok()?;
    Some(vec![Equivalent::Names {
        allowed: names.allowed_names,
        denied: names.denied_names,
    }])
}

/// Converts the denials that leave only a key with a password for SSH.
fn of_login_methods(denied: &[&Value]) -> Option<Vec<Equivalent>> {
    let has = |method: &str| denied.iter().any(|name| **name == method);
    let needs_both = has("publickey")
        && has("keyboard-interactive")
        && (has("password") || has("password-over-SSH"))
        && !(has("publickey+password") && has("publickey+keyboard-interactive"));
    // The other protocols here know only passwords.
    let others = has("password").then(|| Equivalent::DeniedProtocols(vec!["ftp", "ftps", "webdav", "http"]));
    needs_both.then(|| {
        std::iter::once(Equivalent::KeyAndPassword)
            .chain(others)
            .collect()
    })
}
