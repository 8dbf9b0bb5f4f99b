//! Limits of associations and accounts.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Edit, RegistryError};
use crate::limits::{ALLOWED_NETWORKS_MAX_COUNT, CUSTOMER_LIMIT_MAX};

/// Limits of an association or an account. `None` means unlimited.
///
/// The registry stores them with the names that the API uses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Limits {
    /// Bytes that it may store.
    #[serde(skip_serializing_if = "is_default")]
    pub max_bytes: Option<u64>,
    /// Files and directories that it may store.
    #[serde(skip_serializing_if = "is_default")]
    pub max_files: Option<u64>,
    /// Simultaneous sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub max_sessions: Option<u32>,
    /// Networks in CIDR form from which clients may connect; empty for all.
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_networks: Vec<String>,
    /// Rate of all its uploads together.
    #[serde(skip_serializing_if = "is_default")]
    pub upload_bytes_per_second: Option<u64>,
    /// Rate of all its downloads together.
    #[serde(skip_serializing_if = "is_default")]
    pub download_bytes_per_second: Option<u64>,
}

/// New limits of an association or an account.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LimitsChange {
    /// See [`Limits::max_bytes`].
    #[serde(skip_serializing_if = "is_default")]
    pub max_bytes: Edit<u64>,
    /// See [`Limits::max_files`].
    #[serde(skip_serializing_if = "is_default")]
    pub max_files: Edit<u64>,
    /// See [`Limits::max_sessions`].
    #[serde(skip_serializing_if = "is_default")]
    pub max_sessions: Edit<u32>,
    /// See [`Limits::allowed_networks`].
    #[serde(skip_serializing_if = "is_default")]
    pub allowed_networks: Edit<Vec<String>>,
    /// See [`Limits::upload_bytes_per_second`].
    #[serde(skip_serializing_if = "is_default")]
    pub upload_bytes_per_second: Edit<u64>,
    /// See [`Limits::download_bytes_per_second`].
    #[serde(skip_serializing_if = "is_default")]
    pub download_bytes_per_second: Edit<u64>,
}

impl Limits {
    /// Returns true if clients may connect from an address.
    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        // An IPv4-mapped address (`::ffff:10.0.0.1`) belongs to the networks of the IPv4 address.
        let address = address.to_canonical();
        let is_inside = |text: &String| {
            text.parse::<IpNet>()
                .is_ok_and(|network| network.contains(&address))
        };
        self.allowed_networks.is_empty() || self.allowed_networks.iter().any(is_inside)
    }

    /// Returns the limits after a change.
    #[must_use]
    pub fn with(&self, change: &LimitsChange) -> Self {
        let networks = change.allowed_networks.apply_to(Some(&self.allowed_networks));
        Self {
            max_bytes: change.max_bytes.apply_to(self.max_bytes.as_ref()),
            max_files: change.max_files.apply_to(self.max_files.as_ref()),
            max_sessions: change.max_sessions.apply_to(self.max_sessions.as_ref()),
            allowed_networks: networks.unwrap_or_default(),
            upload_bytes_per_second: change
                .upload_bytes_per_second
                .apply_to(self.upload_bytes_per_second.as_ref()),
            download_bytes_per_second: change
                .download_bytes_per_second
                .apply_to(self.download_bytes_per_second.as_ref()),
        }
    }

    /// Checks the limits, and returns them in the form in which they are stored.
    pub fn checked(mut self) -> Result<Self, RegistryError> {
        let max_sessions = self.max_sessions.map(u64::from);
        for (field, value, max) in [
            ("maxBytes", self.max_bytes, CUSTOMER_LIMIT_MAX),
            ("maxFiles", self.max_files, CUSTOMER_LIMIT_MAX),
            ("maxSessions", max_sessions, u32::MAX.into()),
            (
                "uploadBytesPerSecond",
                self.upload_bytes_per_second,
                CUSTOMER_LIMIT_MAX,
            ),
            (
                "downloadBytesPerSecond",
                self.download_bytes_per_second,
                CUSTOMER_LIMIT_MAX,
            ),
        ] {
            if value.is_some_and(|value| !(1..=max).contains(&value)) {
                let reason = format!("must be from 1 to {max}, or null for no limit");
                return Err(RegistryError::invalid(field, reason));
            }
        }
        check_count(
            "allowedNetworks",
            self.allowed_networks.len(),
            ALLOWED_NETWORKS_MAX_COUNT,
        )?;
        for text in &mut self.allowed_networks {
            let network = parse_network(text);
            *text = network
                .map_err(|reason| RegistryError::invalid("allowedNetworks", reason))?
                .to_string();
        }
        Ok(self)
    }
}

impl From<Limits> for LimitsChange {
    /// Returns the change that replaces all limits.
    fn from(limits: Limits) -> Self {
        fn edit<T>(value: Option<T>) -> Edit<T> {
            value.map_or(Edit::Clear, Edit::Set)
        }
        Self {
            max_bytes: edit(limits.max_bytes),
            max_files: edit(limits.max_files),
            max_sessions: edit(limits.max_sessions),
            allowed_networks: Edit::Set(limits.allowed_networks),
            upload_bytes_per_second: edit(limits.upload_bytes_per_second),
            download_bytes_per_second: edit(limits.download_bytes_per_second),
        }
    }
}

/// Checks the number of entries in a list.
pub(super) fn check_count(field: &str, count: usize, max_count: usize) -> Result<(), RegistryError> {
    if count > max_count {
        let reason = format!("more than {max_count} entries");
        return Err(RegistryError::invalid(field, reason));
    }
    Ok(())
}

/// Parses a network such as `10.0.0.0/8`, or a single address.
///
/// One of IPv4-mapped addresses (`::ffff:10.0.0.0/104`) becomes that of the IPv4 addresses, as clients have these.
///
/// # Errors
///
/// Returns a message if the text is neither.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    let single = text.parse::<IpAddr>().map(IpNet::from);
    let network = single.or_else(|_| text.parse::<IpNet>());
    let network =
        network.map_err(|_| format!("{text:?} is not a network; expected one such as 10.0.0.0/8"))?;
    let mapped = network.prefix_len().checked_sub(96).and_then(|prefix| {
        let IpAddr::V6(address) = network.addr() else {
            return None;
        };
        IpNet::new(address.to_ipv4_mapped()?.into(), prefix).ok()
    });
    Ok(mapped.unwrap_or(network).trunc())
}

/// Returns true for the value of an absent field.
///
/// Rows and commands omit such fields, so that they are equal to those of older versions.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
