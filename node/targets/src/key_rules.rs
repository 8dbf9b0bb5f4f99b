//! Keys that a target would not keep as they are. Pure.
//!
//! Azure reads `\` as `/`, removes the dots at the end of each name, and resolves `..`. A file server on Windows reads
//! `\` as `/` too, and the node cannot tell such a server from others.

use crate::error::TargetError;
use crate::settings::TargetKind;

/// Way in which a target reads a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyRules {
    /// Each key is an object of its own.
    Literal,
    /// The target is Azure.
    Azure,
    /// Keys are paths at a server of an unknown operating system.
    Files,
}

impl KeyRules {
    pub(crate) fn of(kind: &TargetKind) -> Self {
        match kind {
            TargetKind::S3(_) | TargetKind::Gcs(_) => Self::Literal,
            TargetKind::Azure(_) => Self::Azure,
            TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_) => Self::Files,
        }
    }

    /// Refuses a key that could lead out of its directory.
    ///
    /// Other changed keys stay readable, because earlier versions have stored the only content of files under them.
    pub(crate) fn check_read(self, key: &str) -> Result<(), TargetError> {
        if self != Self::Literal && key.split(['/', '\\']).any(|name| name == "..") {
            return Err(refusal(
                "the target may read `..` beside a backslash as the parent directory",
            ));
        }
        Ok(())
    }

    /// Refuses a key whose change could reach the object of another key.
    pub(crate) fn check_change(self, key: &str) -> Result<(), TargetError> {
        if self == Self::Azure && (key.contains('\\') || key.split('/').any(|name| name.ends_with('.'))) {
            return Err(refusal(
                "Azure changes names that contain a backslash or end with a dot",
            ));
        }
        self.check_read(key)
    }
}

fn refusal(cause: &str) -> TargetError {
    TargetError::of_object(format!(
        "cannot use the name: {cause}; rename the file or its directory"
    ))
    .with_no_effect(true)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PREFIX: &str = "tenant/mirror";

    /// Returns the key that a target reaches at worst.
    fn reached(rules: KeyRules, key: &str) -> String {
        if rules == KeyRules::Literal {
            return key.to_owned();
        }
        let mut names = Vec::new();
        for name in key.split(['/', '\\']) {
            match name {
                ".." => drop(names.pop()),
                _ if rules == KeyRules::Azure => names.push(name.trim_end_matches('.')),
                _ => names.push(name),
            }
        }
        names.join("/")
    }

    proptest! {
        #[test]
        fn no_name_reaches_another_prefix_or_the_key_of_another_name(
            names in prop::collection::vec(r"(\.|\.\.|\\|a| |%2e|%5c){1,5}", 1..4),
        ) {
            let names = names.iter().filter(|name| !matches!(name.as_str(), "." | ".."));
            let key = names.fold(PREFIX.to_owned(), |key, name| format!("{key}/{name}"));
            for rules in [KeyRules::Literal, KeyRules::Azure, KeyRules::Files] {
                if rules.check_read(&key).is_ok() {
                    prop_assert!(reached(rules, &key).starts_with(PREFIX), "{rules:?} {key}");
                }
                // A server on Unix must keep accepting a backslash in a name.
                let may_differ = rules == KeyRules::Files && key.contains('\\');
                if rules.check_change(&key).is_ok() && !may_differ {
                    prop_assert_eq!(&reached(rules, &key), &key);
                }
            }
        }
    }
}
