//! Commands for accounts, which log in by name over FTP, SFTP and other protocols.

use std::path::Path;

use filegrid_common::registry::{Access, Folder, LimitsChange, Right, Rights};
use filegrid_common::{calendar, credentials, public_keys, text_file};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::admin_client::{AdminClient, Page, list_output, read};
use crate::limits::{LimitsInfo, serialize_limits};
use crate::output::CommandOutput;

/// Random bytes of a generated password.
const PASSWORD_BYTES: usize = 12;

/// Account in a response, without its secrets.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AccountInfo {
    id: u64,
    username: String,
    login: String,
    access_rights: String,
    chroot: String,
    has_password: bool,
    has_key: bool,
    description: String,
    enabled: bool,
    #[serde(default)]
    closed_by_provider: bool,
    provider: Option<String>,
    #[serde(flatten)]
    limits: LimitsInfo,
    #[serde(flatten)]
    restrictions: RestrictionsInfo,
    #[serde(flatten)]
    client_options: ClientOptions,
}

// Options that adapt the server to the clients of an account. Absent ones do not change.
// A doc comment here would replace the help texts of the commands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::Args)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClientOptions {
    /// Let uploads create their missing directories. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    create_parents: Option<bool>,
    /// Publish long FTP uploads whose client closes both connections at once. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    publish_unconfirmed: Option<bool>,
    /// Publish such uploads only if they use TLS and end with `close_notify`. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    trust_close_notify: Option<bool>,
    /// Convert line ends in FTP transfers of type ASCII. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) convert_ascii: Option<bool>,
    /// Accept SSH logins that sign with SHA-1, on nodes with `sftp_old_clients`. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    allow_sha1: Option<bool>,
}

impl ClientOptions {
    /// Returns a line with the options that are on, or an empty text.
    fn line(self) -> String {
        let options = [
            ("create-parents", self.create_parents),
            ("publish-unconfirmed", self.publish_unconfirmed),
            ("trust-close-notify", self.trust_close_notify),
            ("convert-ascii", self.convert_ascii),
            ("allow-sha1", self.allow_sha1),
        ];
        let on = options.into_iter().filter(|(_, value)| *value == Some(true));
        let names: Vec<_> = on.map(|(name, _)| name).collect();
        if names.is_empty() {
            String::new()
        } else {
            format!("Options: {}\n", names.join(", "))
        }
    }
}

// Restrictions of an account. Absent ones do not change, and the server splits lists at their commas.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, clap::Args)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RestrictionOptions {
    /// Time from which the account counts as disabled, such as 2030-01-31T18:00:00Z. "" removes it.
    #[arg(long, value_name = "TIME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expires_at: Option<String>,
    /// Allowed protocols among ftp, ftps, sftp, webdav and http, separated by commas. "" allows all.
    #[arg(long, value_name = "NAMES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) protocols: Option<String>,
    /// Patterns for the names of new files, such as "*.csv,*.xml". "" allows all.
    #[arg(long, value_name = "PATTERNS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allowed_names: Option<String>,
    /// Patterns that the names of new files may not match. "" denies none.
    #[arg(long, value_name = "PATTERNS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) denied_names: Option<String>,
    /// SSH logins need a key, and then the password. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) require_key_and_password: Option<bool>,
    /// The patterns also keep it from reading, renaming and deleting other files. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) strict_names: Option<bool>,
    /// "false" forbids share links and signed links.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    allow_sharing: Option<bool>,
    /// "false" forbids removing files from the bin.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    allow_purging: Option<bool>,
    /// Rights on the root in place of those of --access, separated by commas: list, download, upload,
    /// mkdir, overwrite, delete and rename. "" gives none.
    #[arg(long, value_name = "NAMES", value_parser = rights)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rights: Option<Rights>,
    /// Folder with rights of its own, such as in:upload,mkdir or prices=/shared/prices:list,download.
    /// Repeat the option for each folder. They replace all earlier ones, and "" leaves none.
    #[arg(long = "folder", value_name = "NAME[=PATH]:RIGHTS", value_parser = folder)]
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_folders")]
    pub(crate) folders: Option<Vec<Folder>>,
    /// Address for invitations and password resets. "" removes it.
    #[arg(long, value_name = "ADDRESS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<String>,
    /// The next login in a browser must set a new password. "false" ends that.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    must_change_password: Option<bool>,
}

/// Parses names of rights, separated by commas.
fn rights(text: &str) -> Result<Rights, String> {
    let parse = |name: &str| {
        let right = Right::ALL.into_iter().find(|right| right.name() == name);
        right.ok_or_else(|| {
            format!(
                "{name:?} is no right; expected some of {}",
                right_names(Rights::ALL)
            )
        })
    };
    text.split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(parse)
        .collect()
}

fn right_names(rights: Rights) -> String {
    let names: Vec<_> = rights.iter().map(Right::name).collect();
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    }
}

/// Parses `NAME[=PATH]:RIGHTS`. An empty text becomes a nameless folder, which no request contains.
fn folder(text: &str) -> Result<Folder, String> {
    let parts = text
        .rsplit_once(':')
        .filter(|(place, _)| !place.is_empty())
        .or(text.is_empty().then_some(("", "")));
    let (place, names) = parts.ok_or("expected NAME:RIGHTS or NAME=PATH:RIGHTS, such as in:upload,mkdir")?;
    let (name, path) = place
        .split_once('=')
        .map_or((place, None), |(name, path)| (name, Some(path.to_owned())));
    Ok(Folder {
        name: name.to_owned(),
        path,
        rights: rights(names)?,
    })
}

#[allow(clippy::ref_option, reason = "for `serialize_with`")]
fn serialize_folders<S: serde::Serializer>(folders: &Option<Vec<Folder>>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(
        folders
            .iter()
            .flatten()
            .filter(|folder| !folder.name.is_empty() || folder.path.is_some()),
    )
}

/// Restrictions in a response.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RestrictionsInfo {
    expires_at: String,
    protocols: Vec<String>,
    allowed_names: Vec<String>,
    denied_names: Vec<String>,
    require_key_and_password: bool,
    strict_names: bool,
    rights: Option<Rights>,
    folders: Vec<Folder>,
    email: String,
    last_login_at: Option<i64>,
    role: String,
    overrides: Vec<String>,
    allow_sharing: Option<bool>,
    allow_purging: Option<bool>,
}

impl RestrictionsInfo {
    /// Returns a line for each restriction that is set.
    fn lines(&self) -> String {
        let ssh = if self.require_key_and_password {
            "key and password"
        } else {
            ""
        };
        let refusal = |is_allowed| {
            if is_allowed == Some(false) {
                "forbidden"
            } else {
                ""
            }
            .to_owned()
        };
        let all = [
            ("Role", self.role.clone()),
            ("Differs from its role in", self.overrides.join(", ")),
            ("Sharing", refusal(self.allow_sharing)),
            ("Purging", refusal(self.allow_purging)),
            ("Expires at", self.expires_at.clone()),
            ("Protocols", self.protocols.join(", ")),
            ("Allowed names", self.allowed_names.join(", ")),
            ("Denied names", self.denied_names.join(", ")),
            (
                "Names apply to",
                if self.strict_names { "all files" } else { "" }.to_owned(),
            ),
            ("SSH needs", ssh.to_owned()),
            (
                "Rights on the root",
                self.rights.map(right_names).unwrap_or_default(),
            ),
            ("Email", self.email.clone()),
            (
                "Last login",
                self.last_login_at.map(calendar::rfc3339).unwrap_or_default(),
            ),
        ];
        let folders = self.folders.iter().map(|folder| {
            let path = folder
                .path
                .as_ref()
                .map(|path| format!(" shows {path}"))
                .unwrap_or_default();
            (
                "Folder",
                format!("{}{path} ({})", folder.name, right_names(folder.rights)),
            )
        });
        let set = all
            .into_iter()
            .chain(folders)
            .filter(|(_, value)| !value.is_empty());
        set.flat_map(|(label, value)| [label.to_owned(), format!(": {value}\n")])
            .collect()
    }
}

/// Values of a new account, or new values of an existing one. Absent values do not change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AccountValues {
    /// Name for logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// Name of the role. An empty one removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    /// Permission on files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_rights: Option<Access>,
    /// Root directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chroot: Option<String>,
    /// Password. An empty one removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Hash of the password by another server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_hash: Option<String>,
    /// Public keys, one a line. An empty text removes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rsa_key: Option<String>,
    /// Description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// False refuses logins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Limits.
    #[serde(flatten, serialize_with = "serialize_limits")]
    pub limits: LimitsChange,
    /// End date, protocols, names of files, and factors of SSH logins.
    #[serde(flatten)]
    pub(crate) restrictions: RestrictionOptions,
    /// Options for its clients.
    #[serde(flatten)]
    pub(crate) client_options: ClientOptions,
}

impl AdminClient {
    /// Creates an account. Without a password or key it gets a new password, which the output shows once.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn create_account(
        &self,
        association: AssociationId,
        mut account: AccountValues,
    ) -> Result<CommandOutput, String> {
        let has_login = account.password.is_some() || account.rsa_key.is_some();
        let generated = (!has_login).then(new_password).transpose()?;
        account.password = account.password.or_else(|| generated.clone());
        let created = self.create(&accounts_of(association), &json!(account))?;
        account_output(created, generated)
    }

    /// Changes an account. With `has_new_password` it gets a new password, which the output shows once.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn update_account(
        &self,
        association: AssociationId,
        name: &str,
        mut change: AccountValues,
        has_new_password: bool,
    ) -> Result<CommandOutput, String> {
        let generated = has_new_password.then(new_password).transpose()?;
        change.password = change.password.or_else(|| generated.clone());
        let path = self.account_path(association, name)?;
        account_output(self.update(&path, &json!(change))?, generated)
    }

    /// Issues a link with which an account's owner chooses a password, and mails it if possible.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn invite_to_account(
        &self,
        association: AssociationId,
        name: &str,
        shows_link: bool,
    ) -> Result<CommandOutput, String> {
        let path = format!("{}/invitation", self.account_path(association, name)?);
        let invitation = self.create(&path, &json!({ "send": !shows_link }))?;
        let until = calendar::rfc3339(invitation["expiresAt"].as_i64().unwrap_or_default());
        let text = match invitation["sentTo"].as_str() {
            Some(address) => format!("a link was mailed to {address}; it works once, until {until}\n"),
            None => format!(
                "{}\nThis link works once, until {until}.\n",
                invitation["url"].as_str().unwrap_or_default()
            ),
        };
        Ok(CommandOutput::new(text, invitation))
    }

    /// Returns an account with its usage and limits.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn show_account(&self, association: AssociationId, name: &str) -> Result<CommandOutput, String> {
        account_output(self.get(&self.account_path(association, name)?)?, None)
    }

    /// Deletes an account, but not its files.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn delete_account(&self, association: AssociationId, name: &str) -> Result<CommandOutput, String> {
        self.delete(&self.account_path(association, name)?)?;
        Ok(CommandOutput::new(
            format!("account {name} is deleted, its files are kept\n"),
            json!({ "username": name, "deleted": true }),
        ))
    }

    /// Lists the accounts of an association.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the association does not exist or the node does not reply.
    pub fn list_accounts(&self, association: AssociationId) -> Result<CommandOutput, String> {
        list_output(self.list(&accounts_of(association))?, account_line)
    }

    /// Returns the path of the account with a name.
    fn account_path(&self, association: AssociationId, name: &str) -> Result<String, String> {
        let accounts = accounts_of(association);
        let query: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let found: Page = read(&self.get(&format!("{accounts}?username={query}"))?)?;
        let missing = || format!("the account {name} does not exist; see account list");
        let found: AccountInfo = read(found.items.first().ok_or_else(missing)?)?;
        Ok(format!("{accounts}/{}", found.id))
    }
}

/// Parses the permission of an account.
///
/// # Errors
///
/// Message with the permissions.
pub fn access(text: &str) -> Result<Access, String> {
    text.parse().map_err(|_| "expected RO, RW or WO".to_owned())
}

/// Reads a password from standard input. It ends at the line break.
///
/// # Errors
///
/// Message with the cause.
pub fn read_password() -> Result<String, String> {
    text_file::read_line(std::io::stdin().lock())
        .map_err(|error| format!("cannot read the password from standard input: {error}"))
}

/// Reads the public keys of a file, one a line. A private key never leaves this machine.
///
/// # Errors
///
/// Message with the cause.
pub fn read_keys(file: &Path) -> Result<String, String> {
    let failed = |cause: String| format!("cannot read {}: {cause}", file.display());
    // PuTTYgen writes comments in the encoding of Windows.
    let text = text_file::read_lossy(file).map_err(|error| failed(error.to_string()))?;
    if text.is_empty() {
        return Ok(text);
    }
    public_keys::normalize(&text).map_err(failed)
}

/// Returns the path of the accounts of an association.
pub(crate) fn accounts_of(association: AssociationId) -> String {
    format!("/admin/associations/{association}/accounts")
}

fn new_password() -> Result<String, String> {
    credentials::random_text(PASSWORD_BYTES)
}

/// Returns the output for an account, with a generated password that cannot be shown again.
fn account_output(mut account: Value, generated: Option<String>) -> Result<CommandOutput, String> {
    let info: AccountInfo = read(&account)?;
    let mut text =
        account_line(&info) + &info.limits.lines() + &info.restrictions.lines() + &info.client_options.line();
    if let Some(password) = generated {
        text += &format!("Password: {password}\n");
        account["password"] = password.into();
    }
    Ok(CommandOutput::new(text, account))
}

fn account_line(account: &AccountInfo) -> String {
    let authentication = match (account.has_password, account.has_key) {
        _ if account.provider.is_some() => "its provider",
        (true, true) => "password or key",
        (true, false) => "password",
        (false, _) => "key",
    };
    let rights = match account.restrictions.role.as_str() {
        "" => account.access_rights.clone(),
        role => format!("role {role}"),
    };
    let colon = if account.description.is_empty() { "" } else { ": " };
    format!(
        "{} {} {}, login {}, {rights} in {}, authentication by {authentication}{}{colon}{}\n",
        account.id,
        account.username,
        match (account.enabled, account.closed_by_provider) {
            (false, _) => "disabled",
            (true, true) => "closed by its provider",
            (true, false) => "enabled",
        },
        account.login,
        account.chroot,
        account.limits.size(),
        account.description
    )
}

#[cfg(test)]
mod tests {
    use filegrid_common::registry::Edit;

    use super::*;

    #[test]
    fn accounts_are_shown_with_their_logins_and_generated_passwords() {
        let account = json!({
            "id": 1, "username": "anna", "login": "anna@acme", "accessRights": "RW", "chroot": "/in",
            "hasPassword": true, "hasKey": false, "description": "the camera", "enabled": true,
        });
        let line = "1 anna enabled, login anna@acme, RW in /in, authentication by password: the camera\n";
        let output = list_output(vec![account.clone()], account_line).unwrap();
        assert_eq!((output.text.as_str(), &output.json), (line, &json!([account])));
        let output = account_output(account, Some("secret".to_owned())).unwrap();
        assert_eq!(output.text, format!("{line}Password: secret\n"));
        assert_eq!(output.json["password"], "secret");
    }

    #[test]
    fn options_are_shown_if_they_are_on() {
        let account = json!({
            "id": 1, "username": "anna", "login": "anna", "accessRights": "RW", "chroot": "/in",
            "hasPassword": true, "hasKey": false, "description": "", "enabled": true,
            "publishUnconfirmed": false, "createParents": true, "allowSha1": true,
        });
        let text = account_output(account, None).unwrap().text;
        assert!(
            text.ends_with("\nOptions: create-parents, allow-sha1\n"),
            "{text}"
        );
    }

    #[test]
    fn requests_have_only_the_changed_limits() {
        let change = AccountValues {
            limits: LimitsChange {
                max_bytes: Edit::Set(5),
                max_files: Edit::Clear,
                ..LimitsChange::default()
            },
            ..AccountValues::default()
        };
        assert_eq!(json!(change), json!({ "maxBytes": 5, "maxFiles": null }));
    }
}
