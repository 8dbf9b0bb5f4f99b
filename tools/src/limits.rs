//! Limits and usage of associations and accounts.

use std::fmt::Write as _;

use filegrid_common::registry::{Edit, Limits, LimitsChange};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

use crate::output::size;

/// Limits and usage in a response, and in the JSON output.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct LimitsInfo {
    #[serde(flatten)]
    limits: Limits,
    /// Days for which the bin keeps deleted files. Only for associations.
    #[serde(skip_serializing_if = "Option::is_none")]
    bin_days: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep_replaced: Option<bool>,
    /// `None` if the node that replied does not have the files.
    #[serde(skip_serializing_if = "Option::is_none")]
    usage: Option<Usage>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Usage {
    bytes: u64,
    files: u64,
    archived_bytes: u64,
    upload_bytes: u64,
    /// `None` for an account, because the bin belongs to the association.
    #[serde(skip_serializing_if = "Option::is_none")]
    bin_bytes: Option<u64>,
}

impl LimitsInfo {
    /// Returns the size of the stored files for a list; empty if it is unknown.
    pub(crate) fn size(&self) -> String {
        let usage = self.usage.as_ref();
        usage.map_or_else(String::new, |usage| format!(", {}", size(usage.bytes)))
    }

    /// Returns lines with the usage, the bin and the limits, except for what is unknown or not set.
    pub(crate) fn lines(&self) -> String {
        let mut text = String::new();
        // Writing to a String cannot fail.
        if let Some(usage) = &self.usage {
            let _ = write!(
                text,
                "usage: {} in {} files and directories, {} archived, {} in unfinished uploads",
                size(usage.bytes),
                usage.files,
                size(usage.archived_bytes),
                size(usage.upload_bytes)
            );
            if let Some(bytes) = usage.bin_bytes {
                let _ = write!(text, ", {} in the bin", size(bytes));
            }
            text.push('\n');
        }
        if let Some(days) = self.bin_days {
            let replaced = if self.keep_replaced == Some(true) {
                ", also replaced files"
            } else {
                ""
            };
            let _ = writeln!(text, "bin: {days} days{replaced}");
        }
        let limits = &self.limits;
        let networks = (!limits.allowed_networks.is_empty()).then(|| limits.allowed_networks.join(", "));
        let set = [
            limits.max_bytes.map(size),
            limits
                .max_files
                .map(|count| format!("{count} files and directories")),
            limits.max_sessions.map(|count| format!("{count} sessions")),
            limits
                .upload_bytes_per_second
                .map(|rate| format!("uploads {}/s", size(rate))),
            limits
                .download_bytes_per_second
                .map(|rate| format!("downloads {}/s", size(rate))),
            networks.map(|networks| format!("only from {networks}")),
        ];
        let set: Vec<_> = set.into_iter().flatten().collect();
        if !set.is_empty() {
            let _ = writeln!(text, "limits: {}", set.join(", "));
        }
        text
    }
}

/// Returns the fields of a request that changes limits. Those without a value are left out.
pub(crate) fn limit_fields(limits: &LimitsChange) -> [(&'static str, Option<Value>); 6] {
    [
        ("maxBytes", edited(&limits.max_bytes)),
        ("maxFiles", edited(&limits.max_files)),
        ("maxSessions", edited(&limits.max_sessions)),
        ("allowedNetworks", edited(&limits.allowed_networks)),
        ("uploadBytesPerSecond", edited(&limits.upload_bytes_per_second)),
        (
            "downloadBytesPerSecond",
            edited(&limits.download_bytes_per_second),
        ),
    ]
}

/// Returns the new value of a field. Null removes the present one.
pub(crate) fn edited<T: Clone + Into<Value>>(edit: &Edit<T>) -> Option<Value> {
    match edit {
        Edit::Keep => None,
        Edit::Clear => Some(Value::Null),
        Edit::Set(value) => Some(value.clone().into()),
    }
}

/// Serializes changed limits as fields of a request.
pub(crate) fn serialize_limits<S: Serializer>(
    limits: &LimitsChange,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let fields = limit_fields(limits).into_iter();
    serializer.collect_map(fields.filter_map(|(name, value)| Some((name, value?))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn usage_and_limits_are_shown_if_they_are_known() {
        let info = |json: Value| serde_json::from_value::<LimitsInfo>(json).unwrap();
        let unlimited = json!({"maxBytes": null, "allowedNetworks": [], "usage": null});
        assert_eq!(info(unlimited).lines(), "");
        let limited = info(json!({
            "maxBytes": 5_u64 << 30, "maxFiles": 7, "allowedNetworks": ["10.0.0.0/8", "::1/128"],
            "uploadBytesPerSecond": 1536, "binDays": 7, "keepReplaced": true,
            "usage": {"bytes": 1, "files": 2, "archivedBytes": 3, "uploadBytes": 4, "binBytes": 5},
        }));
        assert_eq!(
            limited.lines(),
            "usage: 1 bytes in 2 files and directories, 3 bytes archived, 4 bytes in unfinished uploads, 5 bytes in \
             the bin\nbin: 7 days, also replaced files\nlimits: 5.0 GiB, 7 files and directories, uploads 1.5 KiB/s, \
             only from 10.0.0.0/8, ::1/128\n"
        );
        assert_eq!(limited.size(), ", 1 bytes");
        let account = info(json!({"usage": {"bytes": 1, "files": 2, "archivedBytes": 3, "uploadBytes": 4}}));
        assert!(account.lines().ends_with("4 bytes in unfinished uploads\n"));
    }
}
