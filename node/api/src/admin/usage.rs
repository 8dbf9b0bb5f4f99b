//! Limits and usage of associations and accounts, as the operator's API returns them.

use filegrid_common::registry::Limits;
use filegrid_files::Gate;
use filegrid_tree::{AssociationId, TreePath};
use serde::Serialize;

/// Limits in a response. Null means unlimited.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LimitsJson<'a> {
    max_bytes: Option<u64>,
    max_files: Option<u64>,
    max_sessions: Option<u32>,
    allowed_networks: &'a [String],
    upload_bytes_per_second: Option<u64>,
    download_bytes_per_second: Option<u64>,
}

impl<'a> From<&'a Limits> for LimitsJson<'a> {
    fn from(limits: &'a Limits) -> Self {
        Self {
            max_bytes: limits.max_bytes,
            max_files: limits.max_files,
            max_sessions: limits.max_sessions,
            allowed_networks: &limits.allowed_networks,
            upload_bytes_per_second: limits.upload_bytes_per_second,
            download_bytes_per_second: limits.download_bytes_per_second,
        }
    }
}

/// Usage in a response.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct UsageJson {
    /// Bytes of files, without archived ones.
    bytes: u64,
    /// Number of files and directories.
    files: u64,
    archived_bytes: u64,
    /// Bytes of unfinished uploads.
    upload_bytes: u64,
    /// Bytes in the bin, which only an association has.
    #[serde(skip_serializing_if = "Option::is_none")]
    bin_bytes: Option<u64>,
}

/// Returns the usage of an association, or of its account with an ID and root directory.
///
/// `None` if another node has the files, or if the usage cannot be read.
pub(crate) fn usage_json(
    gate: &Gate,
    association: AssociationId,
    account: Option<(u64, &str)>,
) -> Option<UsageJson> {
    gate.registry().check_home(association).ok()?;
    let account = account.map(|(id, root)| (id, TreePath::from_walk(root)));
    let usage = gate.usage(association, account.as_ref().map(|(id, root)| (*id, root)));
    let usage = usage
        .inspect_err(|error| tracing::warn!(%association, %error, "cannot read the usage"))
        .ok()?;
    Some(UsageJson {
        bytes: usage.bytes,
        files: usage.entries,
        archived_bytes: usage.archived_bytes,
        upload_bytes: usage.upload_bytes,
        bin_bytes: usage.bin_bytes,
    })
}
