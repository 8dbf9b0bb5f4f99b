//! Options for the limits of associations and accounts.

use std::str::FromStr;

use clap::Args;
use filegrid_common::registry::{Edit, LimitsChange};

/// Units of sizes, with the logarithm of their bytes.
const UNITS: [(&str, u32); 4] = [("KiB", 10), ("MiB", 20), ("GiB", 30), ("TiB", 40)];

// A doc comment here would replace the help texts of the commands.
#[derive(Debug, Clone, Args)]
pub(super) struct LimitArgs {
    /// Bytes that may be stored, such as 500GiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    max_bytes: Option<Edit<u64>>,
    /// Files and directories that may be stored.
    #[arg(long, value_name = "NUMBER", value_parser = number::<u64>)]
    max_files: Option<Edit<u64>>,
    /// Simultaneous sessions.
    #[arg(long, value_name = "NUMBER", value_parser = number::<u32>)]
    max_sessions: Option<Edit<u32>>,
    /// Networks from which clients may connect, separated by commas, such as 10.0.0.0/8.
    #[arg(long, value_name = "LIST", value_parser = list)]
    allowed_networks: Option<Edit<Vec<String>>>,
    /// Rate of all uploads together, such as 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    upload_bytes_per_second: Option<Edit<u64>>,
    /// Rate of all downloads together, such as 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    download_bytes_per_second: Option<Edit<u64>>,
}

impl LimitArgs {
    /// Returns the new limits. Those without an option do not change.
    pub(super) fn change(&self) -> LimitsChange {
        let limits = self.clone();
        LimitsChange {
            max_bytes: limits.max_bytes.unwrap_or_default(),
            max_files: limits.max_files.unwrap_or_default(),
            max_sessions: limits.max_sessions.unwrap_or_default(),
            allowed_networks: limits.allowed_networks.unwrap_or_default(),
            upload_bytes_per_second: limits.upload_bytes_per_second.unwrap_or_default(),
            download_bytes_per_second: limits.download_bytes_per_second.unwrap_or_default(),
        }
    }
}

/// Parses a number; `none` removes it.
pub(super) fn number<T: FromStr>(text: &str) -> Result<Edit<T>, String> {
    edit(text, |text| text.parse().ok(), "a number")
}

pub(super) fn size(text: &str) -> Result<Edit<u64>, String> {
    let parse = |text: &str| {
        let unit = UNITS.iter().find(|(unit, _)| text.ends_with(unit));
        let (unit, bits) = unit.copied().unwrap_or(("", 0));
        let number: u64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        number.checked_mul(1 << bits)
    };
    edit(text, parse, "a number of bytes, or a size such as 500GiB")
}

fn list(text: &str) -> Result<Edit<Vec<String>>, String> {
    let parse = |text: &str| Some(text.split(',').map(|entry| entry.trim().to_owned()).collect());
    edit(text, parse, "a list")
}

fn edit<T>(text: &str, parse: impl FnOnce(&str) -> Option<T>, expected: &str) -> Result<Edit<T>, String> {
    if text == "none" {
        return Ok(Edit::Clear);
    }
    let value = parse(text).ok_or_else(|| format!("expected {expected}, or none"))?;
    Ok(Edit::Set(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_may_have_units() {
        for (text, expected) in [
            ("none", Some(Edit::Clear)),
            ("1500", Some(Edit::Set(1500))),
            ("500GiB", Some(Edit::Set(500 << 30))),
            ("2 TiB", Some(Edit::Set(2 << 40))),
            ("1GB", None),
            ("GiB", None),
            ("-1", None),
            ("99999999999TiB", None),
        ] {
            assert_eq!(size(text).ok(), expected, "{text}");
        }
    }
}
