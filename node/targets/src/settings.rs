//! Settings and credentials of storage targets, as clients send them.

use filegrid_tree::AssociationId;
use hyper::Uri;
use object_store::path::Path as ObjectPath;
use object_store::signer::Url;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::bucket::open::bucket_endpoint;
use crate::ftp_client::parse_pin;
use crate::sftp_client::keys::{ExpectedHostKey, parse_private_key};

/// Longest name of a target.
const NAME_MAX_BYTES: usize = 255;
/// Longest URL of a store, and longest prefix.
///
/// `object_store` panics if the URL of a request has more than 64 KiB.
const ADDRESS_MAX_BYTES: usize = 512;
/// Longest part of credentials that requests contain as they are.
const WORD_MAX_BYTES: usize = 4096;
/// Lowest limit of the bandwidth. A slower upload would count as dead.
const BYTES_PER_SECOND_MIN: u64 = 10_000;
/// Highest limit of the connections to an FTP server. Four flows with four jobs each use that many.
const FTP_CONNECTIONS_MAX_COUNT: u8 = 16;
/// Region of stores that have none.
const DEFAULT_REGION: &str = "us-east-1";

/// Settings of a storage target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetSettings {
    /// Name for people.
    pub name: String,
    /// Kind of the target, with its address.
    #[serde(flatten)]
    pub kind: TargetKind,
    /// Directory of the target below which all objects are.
    #[serde(default)]
    pub prefix: String,
    /// Storage class of new objects; `None` for that of the bucket.
    #[serde(default)]
    pub storage_class: Option<String>,
    /// Limit of uploads to the target from one node; `None` for no limit.
    #[serde(default)]
    pub max_bytes_per_second: Option<u64>,
    /// The only association that may use a target of the operator, without a directory of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub association: Option<AssociationId>,
    /// True if a target of the operator receives the backups and contents of all associations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub protects: bool,
    /// Days for which a protecting target keeps earlier states; `None` for none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_days: Option<u16>,
    /// Unix milliseconds since which it has kept them. Only the server sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_since: Option<i64>,
}

/// Kind and address of a storage target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum TargetKind {
    /// Amazon S3, and stores that speak its protocol.
    S3(S3Target),
    /// Azure Blob Storage.
    Azure(AzureTarget),
    /// Google Cloud Storage.
    Gcs(GcsTarget),
    /// An SFTP server.
    Sftp(SftpTarget),
    /// An FTP server, which only flows can use.
    Ftp(FtpTarget),
    /// A directory of the node.
    Directory(DirectoryTarget),
}

/// Bucket of Amazon S3, or of a store that speaks its protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct S3Target {
    /// URL of the store; `None` for Amazon.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// Region of the bucket.
    #[serde(default = "default_region")]
    pub region: String,
    /// Name of the bucket.
    pub bucket: String,
    /// True if the bucket is the first part of the path, false if it is part of the host name.
    #[serde(default = "default_true")]
    pub path_style: bool,
    /// Checksum of uploads; `None` for the one that the store surely accepts.
    #[serde(default)]
    pub checksum: Option<UploadChecksum>,
    /// True if flows and bucket mirrors send conditions, so that they replace no unknown object.
    ///
    /// Some stores refuse these headers.
    #[serde(default = "default_true")]
    pub conditional_writes: bool,
    /// Encryption that the store is asked to apply to new objects; null for the default of the bucket.
    ///
    /// Only [`TargetSettings::omit_defaults`] makes this field and the next one `None`.
    #[serde(default = "default_null", skip_serializing_if = "Option::is_none")]
    pub server_side_encryption: Option<Option<String>>,
    /// ID, alias or ARN of the KMS key; null for the default key of the store.
    #[serde(default = "default_null", skip_serializing_if = "Option::is_none")]
    pub kms_key_id: Option<Option<String>>,
}

/// Checksum by which an S3 store verifies an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum UploadChecksum {
    /// Header `x-amz-checksum-crc64nvme`. The cheapest one, but not all stores know it.
    Crc64nvme,
    /// Header `x-amz-checksum-sha256`.
    Sha256,
    /// SHA-256 as a part of the signature, which all stores verify.
    Signature,
    /// No checksum: only TLS protects the bytes.
    None,
}

/// Container of Azure Blob Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AzureTarget {
    /// URL of the account; `None` for the public cloud.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// Name of the storage account.
    pub account: String,
    /// Name of the container.
    pub container: String,
}

/// Bucket of Google Cloud Storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GcsTarget {
    /// URL of the service; `None` for that of Google.
    #[serde(default)]
    pub endpoint: Option<String>,
    /// Name of the bucket.
    pub bucket: String,
}

/// Directory of an SFTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SftpTarget {
    /// Name or address of the server.
    pub host: String,
    /// Port of the server.
    #[serde(default = "default_port")]
    pub port: u16,
    /// Name of the account.
    pub username: String,
    /// Public keys of the server in OpenSSH format, or fingerprints. Only a test works without.
    #[serde(default)]
    pub host_key: Option<String>,
    /// Directory below which all objects are. A relative path begins at the home directory of the account.
    #[serde(default)]
    pub path: String,
    /// True if the node also offers algorithms with SHA-1, CBC or small groups.
    ///
    /// Only [`TargetSettings::omit_defaults`] makes it `None`.
    #[serde(default = "default_off", skip_serializing_if = "Option::is_none")]
    pub old_algorithms: Option<bool>,
}

/// Directory of an FTP server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FtpTarget {
    /// Name or address of the server.
    pub host: String,
    /// Port of the server; `None` for the usual one of `tls`.
    #[serde(default)]
    pub port: Option<u16>,
    /// Name of the account.
    pub username: String,
    /// Directory below which all files are. A relative path begins at the home directory of the account.
    #[serde(default)]
    pub path: String,
    /// Protection of the connections.
    #[serde(default)]
    pub tls: FtpTls,
    /// The only certificate that is accepted, in PEM or as its SHA-256 fingerprint.
    ///
    /// `None` trusts authorities.
    #[serde(default)]
    pub certificate: Option<String>,
    /// Limit of the control connections of one association.
    #[serde(default = "default_connections")]
    pub max_connections: u8,
}

/// Protection of the control and data connections of FTP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FtpTls {
    /// TLS after the command `AUTH TLS` (RFC 4217).
    #[default]
    Explicit,
    /// TLS from the first byte.
    Implicit,
    /// No TLS: password and files are readable on the network.
    None,
}

/// Directory of the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DirectoryTarget {
    /// Absolute path, at or below one of the setting `target_directories`.
    pub path: String,
}

/// Credentials of a storage target. Responses never have them.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TargetCredentials {
    /// S3: ID of the access key.
    pub access_key_id: Option<String>,
    /// S3: secret of the access key.
    pub secret_access_key: Option<String>,
    /// Azure: key of the storage account.
    pub account_key: Option<String>,
    /// Azure: shared access signature for the container.
    pub sas_token: Option<String>,
    /// Google: content of the JSON file with the key of a service account.
    #[serde(deserialize_with = "text_or_json")]
    pub service_account_key: Option<String>,
    /// SFTP and FTP: password of the account.
    pub password: Option<String>,
    /// SFTP: private key of the account in PEM or OpenSSH format.
    pub private_key: Option<String>,
    /// SFTP: passphrase of the private key.
    pub passphrase: Option<String>,
}

fn default_region() -> String {
    DEFAULT_REGION.to_owned()
}

fn default_true() -> bool {
    true
}

fn default_off() -> Option<bool> {
    Some(false)
}

fn default_null() -> Option<Option<String>> {
    Some(None)
}

fn default_connections() -> u8 {
    2
}

fn default_port() -> u16 {
    22
}

/// Accepts the content of a JSON file as text, or as the object that it is.
fn text_or_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(match Option::<Value>::deserialize(deserializer)? {
        None | Some(Value::Null) => None,
        Some(Value::String(text)) => Some(text),
        Some(other) => Some(other.to_string()),
    })
}

impl TargetSettings {
    /// Refuses settings and credentials that cannot work.
    ///
    /// `is_operators` is true for a target of the operator, which may use a directory and the credentials of the
    /// machine.
    ///
    /// # Errors
    ///
    /// A message for clients, which begins with the name of the field.
    pub fn check_fields(&self, credentials: &TargetCredentials, is_operators: bool) -> Result<(), String> {
        if self.name.trim().is_empty() || self.name.len() > NAME_MAX_BYTES {
            return Err(format!("name: expected 1 to {NAME_MAX_BYTES} bytes"));
        }
        if self.prefix.len() > ADDRESS_MAX_BYTES || ObjectPath::parse(&self.prefix).is_err() {
            return Err("prefix: too long, or not a path such as backups/filegrid".to_owned());
        }
        if let Some(limit) = self.max_bytes_per_second
            && limit < BYTES_PER_SECOND_MIN
        {
            return Err(format!(
                "maxBytesPerSecond: expected at least {BYTES_PER_SECOND_MIN}, or null"
            ));
        }
        if let Some(class) = &self.storage_class {
            if matches!(
                self.kind,
                TargetKind::Sftp(_) | TargetKind::Ftp(_) | TargetKind::Directory(_)
            ) {
                return Err("storageClass: only object stores have storage classes".to_owned());
            }
            check_word("storageClass", class)?;
        }
        if self.protects {
            self.check_protection(is_operators)?;
        }
        self.check_past()?;
        match &self.kind {
            TargetKind::S3(target) => target.check(credentials, is_operators),
            TargetKind::Azure(target) => target.check(credentials, is_operators),
            TargetKind::Gcs(target) => target.check(credentials, is_operators),
            TargetKind::Sftp(target) => target.check(credentials),
            TargetKind::Ftp(target) => target.check(credentials),
            TargetKind::Directory(target) if is_operators => target.check(),
            TargetKind::Directory(_) => {
                Err("kind: only the operator can use a directory of the node".to_owned())
            }
        }
    }

    /// Removes the unused fields that earlier versions do not know, before the settings are stored.
    pub fn omit_defaults(&mut self) {
        if let TargetKind::Sftp(target) = &mut self.kind {
            target.old_algorithms = target.old_algorithms.filter(|is_on| *is_on);
        }
        if let TargetKind::S3(target) = &mut self.kind {
            target.server_side_encryption.take_if(|value| value.is_none());
            target.kms_key_id.take_if(|value| value.is_none());
        }
    }

    /// Returns true if server and place of the objects are the same as with `old` settings.
    ///
    /// Else the credentials must be sent again: they could open another bucket, or be sent to another server.
    #[must_use]
    pub fn has_same_address(&self, old: &Self) -> bool {
        let has_same_address = match (&self.kind, &old.kind) {
            (TargetKind::S3(new), TargetKind::S3(old)) => {
                (&new.endpoint, &new.bucket, new.path_style) == (&old.endpoint, &old.bucket, old.path_style)
            }
            (TargetKind::Sftp(new), TargetKind::Sftp(old)) => {
                let host_key = match &old.host_key {
                    Some(key) => Some(key.clone()),
                    // Without one, no credentials were sent.
                    None => new.host_key.clone(),
                };
                let expected = SftpTarget {
                    host_key,
                    old_algorithms: new.old_algorithms,
                    ..old.clone()
                };
                *new == expected
            }
            (TargetKind::Ftp(new), TargetKind::Ftp(old)) => {
                let expected = FtpTarget {
                    max_connections: new.max_connections,
                    ..old.clone()
                };
                *new == expected
            }
            (new, old) => new == old,
        };
        has_same_address && self.prefix == old.prefix && self.association == old.association
    }
}

impl S3Target {
    /// Returns the server-side encryption and its KMS key.
    pub(crate) fn encryption(&self) -> [Option<&str>; 2] {
        [&self.server_side_encryption, &self.kms_key_id].map(|field| field.as_ref()?.as_deref())
    }

    fn check_encryption(&self) -> Result<(), String> {
        match self.encryption() {
            [Some("aws:kms" | "aws:kms:dsse"), key] => key.map_or(Ok(()), |key| check_word("kmsKeyId", key)),
            [None | Some("AES256"), None] => Ok(()),
            [None | Some("AES256"), Some(_)] => {
                Err("kmsKeyId: a key needs the serverSideEncryption aws:kms or aws:kms:dsse".to_owned())
            }
            [Some(_), _] => {
                Err("serverSideEncryption: expected AES256, aws:kms, aws:kms:dsse, or null".to_owned())
            }
        }
    }

    fn check(&self, credentials: &TargetCredentials, is_operators: bool) -> Result<(), String> {
        check_name("bucket", &self.bucket, b"-._")?;
        check_name("region", &self.region, b"-_")?;
        self.check_encryption()?;
        if let Some(endpoint) = &self.endpoint {
            let host = check_endpoint(endpoint)?;
            if host.starts_with(&format!("{}.", self.bucket)) {
                return Err(format!(
                    "endpoint: the host name contains the bucket; expected the URL of the store, without {}.",
                    self.bucket
                ));
            }
        }
        // `object_store` would panic.
        if Url::parse(&bucket_endpoint(self)).is_err() {
            let reason = "the URL of the bucket is not valid; an endpoint with an IP address needs pathStyle";
            return Err(format!("endpoint: {reason}"));
        }
        match (&credentials.access_key_id, &credentials.secret_access_key) {
            (Some(id), Some(secret)) => {
                check_word("accessKeyId", id).and_then(|()| check_word("secretAccessKey", secret))
            }
            (None, None) if is_operators => Ok(()),
            (None, _) => Err("accessKeyId: missing; send both parts of the access key".to_owned()),
            _ => Err("secretAccessKey: missing; send both parts of the access key".to_owned()),
        }
    }
}

impl AzureTarget {
    fn check(&self, credentials: &TargetCredentials, is_operators: bool) -> Result<(), String> {
        check_name("account", &self.account, b"-")?;
        check_name("container", &self.container, b"-$")?;
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint)?;
        }
        match (&credentials.account_key, &credentials.sas_token) {
            (Some(key), None) => check_word("accountKey", key),
            (None, Some(token)) => check_word("sasToken", token),
            (None, None) if is_operators => Ok(()),
            _ => Err("accountKey: send the key of the account, or a sasToken".to_owned()),
        }
    }
}

impl GcsTarget {
    fn check(&self, credentials: &TargetCredentials, is_operators: bool) -> Result<(), String> {
        /// Fields of the file that requests need.
        #[derive(Deserialize)]
        #[allow(dead_code, reason = "only their presence is checked")]
        struct ServiceAccount {
            client_email: String,
            private_key: String,
            private_key_id: String,
        }

        check_name("bucket", &self.bucket, b"-._")?;
        if let Some(endpoint) = &self.endpoint {
            check_endpoint(endpoint)?;
        }
        match &credentials.service_account_key {
            Some(key) => serde_json::from_str::<ServiceAccount>(key).map(drop).map_err(|_| {
                "serviceAccountKey: expected the content of the JSON file that Google creates for a service account"
                    .to_owned()
            }),
            None if is_operators => Ok(()),
            None => Err("serviceAccountKey: missing".to_owned()),
        }
    }
}

impl SftpTarget {
    /// Returns true if `hostKey` is a list that version 0.4 cannot read.
    #[must_use]
    pub fn has_host_key_list(&self) -> bool {
        let text = self.host_key.as_deref();
        text.is_some_and(|text| ExpectedHostKey::parse(text).is_none())
    }

    pub(crate) fn allows_old_algorithms(&self) -> bool {
        self.old_algorithms == Some(true)
    }

    fn check(&self, credentials: &TargetCredentials) -> Result<(), String> {
        check_account(&self.host, &self.username, &self.path)?;
        if let Some(key) = &self.host_key
            && ExpectedHostKey::parse_all(key).is_none()
        {
            return Err("hostKey: expected a public key such as ssh-ed25519 AAAA…, or SHA256:…".to_owned());
        }
        match (&credentials.private_key, &credentials.password) {
            // Trying the passphrase would take too long here.
            (Some(key), _) => match parse_private_key(key, credentials.passphrase.as_deref()) {
                Ok(_) => Ok(()),
                Err(cause) => Err(format!("privateKey: {cause}")),
            },
            (None, Some(_)) => Ok(()),
            (None, None) => Err("password: send a password or a privateKey".to_owned()),
        }
    }
}

impl FtpTarget {
    /// Returns the port of the control connection.
    pub(crate) fn port(&self) -> u16 {
        self.port.unwrap_or(match self.tls {
            FtpTls::Implicit => 990,
            FtpTls::Explicit | FtpTls::None => 21,
        })
    }

    fn check(&self, credentials: &TargetCredentials) -> Result<(), String> {
        check_account(&self.host, &self.username, &self.path)?;
        let password = credentials.password.as_ref().ok_or("password: missing")?;
        for (field, text) in [
            ("username", &self.username),
            ("password", password),
            ("path", &self.path),
        ] {
            if text.len() > WORD_MAX_BYTES || text.contains(char::is_control) {
                return Err(format!(
                    "{field}: too long, or has a line break or another control character"
                ));
            }
        }
        if !(1..=FTP_CONNECTIONS_MAX_COUNT).contains(&self.max_connections) {
            return Err(format!(
                "maxConnections: expected 1 to {FTP_CONNECTIONS_MAX_COUNT}"
            ));
        }
        match &self.certificate {
            Some(_) if self.tls == FtpTls::None => {
                Err("certificate: a server without TLS has none; remove it, or change tls".to_owned())
            }
            Some(pin) if parse_pin(pin).is_none() => {
                Err("certificate: expected a certificate in PEM, or its SHA-256 fingerprint".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Checks the fields that SFTP and FTP have in common.
fn check_account(host: &str, username: &str, path: &str) -> Result<(), String> {
    let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte);
    if host.is_empty() || !host.bytes().all(is_host) {
        return Err("host: expected a name or an address, without a port".to_owned());
    }
    if username.is_empty() {
        return Err("username: missing".to_owned());
    }
    if path.split('/').any(|name| name == "..") || path.contains('\0') {
        return Err("path: expected a path without ..".to_owned());
    }
    Ok(())
}

impl DirectoryTarget {
    fn check(&self) -> Result<(), String> {
        if !self.path.starts_with('/') || self.path.split('/').any(|name| name == "..") {
            return Err("path: expected an absolute path without ..".to_owned());
        }
        Ok(())
    }
}

/// Checks the URL of a store, and returns its host.
fn check_endpoint(endpoint: &str) -> Result<String, String> {
    let wrong = || {
        "endpoint: expected a URL such as https://s3.example.com, without a user name and a query".to_owned()
    };
    let uri: Uri = endpoint.parse().map_err(|_| wrong())?;
    let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
    let authority = uri
        .authority()
        .filter(|authority| !authority.as_str().contains('@'));
    match authority {
        Some(authority) if is_http && uri.query().is_none() && endpoint.len() <= ADDRESS_MAX_BYTES => {
            Ok(authority.host().to_ascii_lowercase())
        }
        _ => Err(wrong()),
    }
}

/// Checks a name that becomes a part of URLs: letters, digits and `marks`.
fn check_name(field: &str, name: &str, marks: &[u8]) -> Result<(), String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || marks.contains(&byte);
    if name.is_empty() || name.len() > 255 || !name.bytes().all(is_valid) {
        return Err(format!("{field}: {name:?} is not a valid name"));
    }
    Ok(())
}

/// Refuses credentials that were copied with a space: the store would only say that they are wrong.
fn check_word(field: &str, text: &str) -> Result<(), String> {
    let is_word = text.bytes().all(|byte| byte.is_ascii_graphic());
    if !(1..=WORD_MAX_BYTES).contains(&text.len()) || !is_word {
        return Err(format!(
            "{field}: empty, too long, or has a space or line break; copy it again"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sftp(host: &str, host_key: Option<&str>) -> TargetSettings {
        let fields = json!({"name": "a", "kind": "sftp", "host": host, "username": "b", "hostKey": host_key});
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn urls_that_would_end_the_program_are_refused() {
        let check = |endpoint: &str, path_style: bool| {
            let fields = json!({
                "name": "a", "kind": "s3", "endpoint": endpoint, "bucket": "files", "pathStyle": path_style,
            });
            let settings: TargetSettings = serde_json::from_value(fields).unwrap();
            settings.check_fields(&TargetCredentials::default(), true)
        };
        assert_eq!(check("http://10.0.0.1:9000", true), Ok(()));
        assert_eq!(check("https://s3.example.com", false), Ok(()));
        let long = format!("http://a/{}", "a".repeat(ADDRESS_MAX_BYTES));
        for (endpoint, path_style) in [
            ("http://10.0.0.1:9000", false),
            ("http://10.0.0.999", true),
            (long.as_str(), true),
        ] {
            let error = check(endpoint, path_style).unwrap_err();
            assert!(error.starts_with("endpoint: "), "{error}");
        }
    }

    #[test]
    fn old_algorithms_are_shown_but_not_stored_while_they_are_off() {
        let mut settings = sftp("a.example", None);
        assert_eq!(json!(settings)["oldAlgorithms"], false);
        settings.omit_defaults();
        assert_eq!(json!(settings).get("oldAlgorithms"), None);
        assert!(settings.has_same_address(&sftp("a.example", None)));
    }

    #[test]
    fn a_first_host_key_is_no_new_address() {
        let (old, new) = (sftp("a.example", None), sftp("a.example", Some("SHA256:1")));
        assert!(new.has_same_address(&old));
        assert!(!old.has_same_address(&new));
        assert!(!sftp("a.example", Some("SHA256:2")).has_same_address(&new));
        assert!(!sftp("b.example", None).has_same_address(&old));
    }
}
