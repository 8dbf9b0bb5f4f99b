//! Commands for the API users of an association.

use filegrid_common::credentials;
use filegrid_common::registry::{RegistryCommand, Scopes, UserChange};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::admin_client::{AdminClient, PAGES, changed_fields, list_output, read};
use crate::output::CommandOutput;

/// API user in a response, without its secret.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct UserInfo {
    access_key: String,
    scopes: String,
    root: String,
    description: String,
    enabled: bool,
}

/// Keys in the response to a new API user or secret, and in the JSON output.
///
/// The secret cannot be shown again.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct UserKeys {
    association_key: AssociationId,
    access_key: String,
    secret_key: String,
}

impl From<credentials::UserKeys> for UserKeys {
    fn from(keys: credentials::UserKeys) -> Self {
        Self {
            association_key: keys.association,
            access_key: keys.access_key,
            secret_key: keys.secret_key,
        }
    }
}

impl AdminClient {
    /// Creates an API user and returns its new keys. The secret is stored only as a hash.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn create_user(
        &self,
        association: AssociationId,
        scopes: Scopes,
        root: &str,
        description: &str,
    ) -> Result<CommandOutput, String> {
        if let Some(members) = self.members() {
            let (command, keys) = credentials::new_user(association, scopes, root, description, None)?;
            return members.change(&command).map(|()| keys_output(&keys.into()));
        }
        let user = json!({ "scopes": scopes, "root": root, "description": description });
        Ok(keys_output(&read(&self.create(&users_of(association), &user)?)?))
    }

    /// Replaces the secret of an API user. The old one becomes invalid.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn rotate_user(&self, association: AssociationId, access_key: &str) -> Result<CommandOutput, String> {
        if let Some(members) = self.members() {
            let (command, keys) = credentials::rotate(association, access_key)?;
            return members.change(&command).map(|()| keys_output(&keys.into()));
        }
        let keys = self.post(&format!("{}/rotate", path_of(association, access_key)?))?;
        Ok(keys_output(&read(&keys)?))
    }

    /// Changes an API user.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn update_user(
        &self,
        association: AssociationId,
        access_key: &str,
        change: UserChange,
    ) -> Result<CommandOutput, String> {
        let path = path_of(association, access_key)?;
        if let Some(members) = self.members() {
            members.change(&RegistryCommand::UpdateUser {
                association,
                access_key: access_key.to_owned(),
                change,
            })?;
        } else {
            let change = changed_fields([
                ("scopes", change.scopes.map(|scopes| scopes.to_string().into())),
                ("root", change.root.map(Value::from)),
                ("description", change.description.map(Value::from)),
                ("enabled", change.enabled.map(Value::from)),
                ("expiresAt", change.expires_at.map(Value::from)),
            ]);
            self.update(&path, &change)?;
        }
        let user = self.get(&path)?;
        Ok(CommandOutput::new(user_line(&read(&user)?), user))
    }

    /// Deletes an API user.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn delete_user(&self, association: AssociationId, access_key: &str) -> Result<CommandOutput, String> {
        match self.members() {
            Some(members) => members.change(&RegistryCommand::DeleteUser {
                association,
                access_key: access_key.to_owned(),
            })?,
            None => self.delete(&path_of(association, access_key)?)?,
        }
        Ok(CommandOutput::new(
            format!("API user {access_key} is deleted\n"),
            json!({ "accessKey": access_key, "deleted": true }),
        ))
    }

    /// Lists the API users of an association.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the association does not exist or the node does not reply.
    pub fn list_users(&self, association: AssociationId) -> Result<CommandOutput, String> {
        let users = self.list(&format!("{}?{PAGES}", users_of(association)))?;
        list_output(users, user_line)
    }
}

/// Parses scopes. `all` means all except `edge`, which restricts a user.
///
/// # Errors
///
/// Message with the name of an unknown scope.
pub fn scopes(text: &str) -> Result<Scopes, String> {
    if text == "all" {
        return Ok(Scopes::all());
    }
    Scopes::parse(text).map_err(|name| format!("unknown scope {name}"))
}

fn users_of(association: AssociationId) -> String {
    format!("/admin/associations/{association}/users")
}

/// Returns the path of an API user. No AccessKey has a character that would change the URL.
fn path_of(association: AssociationId, access_key: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    if access_key.is_empty() || !access_key.bytes().all(is_plain) {
        return Err(format!("the API user {access_key:?} does not exist"));
    }
    Ok(format!("{}/{access_key}", users_of(association)))
}

fn keys_output(keys: &UserKeys) -> CommandOutput {
    CommandOutput::new(
        format!(
            "AssociationKey: {}\nAccessKey: {}\nSecretKey: {}\n",
            keys.association_key, keys.access_key, keys.secret_key
        ),
        json!(keys),
    )
}

fn state(enabled: bool) -> &'static str {
    if enabled { "enabled" } else { "disabled" }
}

fn user_line(user: &UserInfo) -> String {
    format!(
        "{} {}, root {}, scopes {}: {}\n",
        user.access_key,
        state(user.enabled),
        user.root,
        user.scopes,
        user.description
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_keys_cannot_change_the_url() {
        let path = |access_key| path_of(AssociationId::NIL, access_key);
        assert!(path("AK_a-B_7").unwrap().ends_with("/users/AK_a-B_7"));
        for wrong in ["", "AK_a/rotate", "AK_a?b", "AK_a#b", ".."] {
            assert!(path(wrong).unwrap_err().contains("does not exist"), "{wrong}");
        }
    }
}
