//! Loads the configuration of a program: variables override the file, which overrides the defaults.

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Directory for the configuration of installed programs.
pub const INSTALLED: &str = "/etc/filegrid";

/// Keys of version 0.1.0 that have no effect. Without credentials, the error names their replacement.
const RETIRED_KEYS: [&str; 2] = ["plain_text", "metadata_plain_text"];
/// Ends of keys that people forget.
const UNITS: [&str; 4] = ["_s", "_ms", "_mib", "_days"];

/// Returns the environment variables of this process. Bytes that are not UTF-8 become U+FFFD.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    std::env::vars_os().map(move |(name, value)| (text(name), text(value)))
}

/// Returns a warning for each variable of this process that nearly names a key of `T`.
///
/// Other unknown variables are no mistake: Kubernetes, for one, sets `FILEGRID_PORT` for a service of that name.
#[must_use]
pub fn mistyped_variables<T: Default + Serialize>(prefix: &str) -> Vec<String> {
    let known = toml::Table::try_from(T::default()).unwrap_or_default();
    let warning = |(name, _): (String, String)| {
        let written = name.strip_prefix(prefix)?.to_ascii_lowercase();
        if known.contains_key(&written) {
            return None;
        }
        let distance = |key: &&String| strsim::damerau_levenshtein(&written, key);
        let is_near = |key: &&String| {
            let lacks_unit = key.strip_prefix(&written).is_some_and(|end| UNITS.contains(&end));
            lacks_unit || distance(key) <= if key.len() < 8 { 1 } else { 2 }
        };
        let nearest = known.keys().filter(is_near).min_by_key(distance)?;
        let meant = nearest.to_ascii_uppercase();
        Some(format!(
            "ignoring {name}, which is not a setting; did you mean {prefix}{meant}?"
        ))
    };
    variables().filter_map(warning).collect()
}

/// Returns the configuration of an installed program: `/etc/filegrid/PROGRAM.toml`.
///
/// Programs read it if no file is named. `None` if it is missing, or this user may not read it.
#[must_use]
pub fn installed(program: &str) -> Option<PathBuf> {
    let path = Path::new(INSTALLED).join(format!("{program}.toml"));
    std::fs::File::open(&path).is_ok().then_some(path)
}

/// Reads a configuration from an optional file and environment variables.
///
/// The variable of a key is `prefix` and the key in capitals. Variables with the prefix that match no key are
/// ignored: they belong to other programs.
///
/// # Errors
///
/// A message that names the file, key or variable, and the cause.
pub fn read<T: Default + Serialize + DeserializeOwned>(
    file: Option<&Path>,
    variables: impl Iterator<Item = (String, String)>,
    prefix: &str,
) -> Result<T, String> {
    let mut table = match file {
        Some(path) => {
            let text = crate::text_file::read(path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            // The whole error would quote the line, which may contain a password.
            text.parse::<toml::Table>().map_err(|error| {
                let before = text.bytes().take(error.span().map_or(0, |span| span.start));
                let line = 1 + before.filter(|byte| *byte == b'\n').count();
                format!(
                    "cannot parse {}: line {line}: {}",
                    path.display(),
                    error.message()
                )
            })?
        }
        None => toml::Table::new(),
    };
    table.retain(|key, _| !RETIRED_KEYS.contains(&key));
    let known = toml::Table::try_from(T::default()).map_err(|error| error.to_string())?;
    for (name, value) in variables {
        if let Some(key) = name.strip_prefix(prefix).map(str::to_ascii_lowercase)
            && let Some(default) = known.get(&key)
        {
            table.insert(key, typed(&name, &value, default)?);
        }
    }
    table
        .try_into()
        .map_err(|error| format!("invalid configuration: {error}"))
}

/// Converts the value of a variable to the type of its key.
fn typed(name: &str, value: &str, default: &toml::Value) -> Result<toml::Value, String> {
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err(format!("{name}: {value:?} is not UTF-8; convert the value"));
    }
    match default {
        toml::Value::Integer(_) => value
            .trim()
            .parse()
            .map(toml::Value::Integer)
            .map_err(|_| format!("{name}: {value:?} is not a number")),
        toml::Value::Boolean(_) => value
            .trim()
            .parse()
            .map(toml::Value::Boolean)
            .map_err(|_| format!("{name}: {value:?} is not a boolean; expected true or false")),
        toml::Value::Array(_) => {
            // A list may be written as in the file.
            if let Ok(list @ toml::Value::Array(_)) = value.trim().parse() {
                return Ok(list);
            }
            let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
            let items = items.map(|item| toml::Value::String(item.to_owned()));
            Ok(toml::Value::Array(items.collect()))
        }
        _ => Ok(toml::Value::String(value.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_its_line_and_quotes_no_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a = 1\nsmtp_url = \"smtp://a:hunter2@host\n").unwrap();
        let error = read::<toml::Table>(Some(file.path()), std::iter::empty(), "").unwrap_err();
        assert!(
            error.contains(": line 2: ") && !error.contains("hunter2"),
            "{error}"
        );
    }
}
