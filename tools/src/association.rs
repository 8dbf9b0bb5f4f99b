//! Commands for associations.

use std::fmt::Write as _;

use filegrid_common::clock::now_ms;
use filegrid_common::registry::{AssociationChange, RegistryCommand};
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::admin_client::{AdminClient, PAGES, changed_fields, read};
use crate::limits::{LimitsInfo, edited, limit_fields};
use crate::nodes::parse_node;
use crate::output::{CommandOutput, home_node};

/// Longest wait of one request in seconds, shorter than its timeout.
const WAIT_MAX_S: u64 = 10;

/// Association in a response, and in the JSON output.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AssociationInfo {
    association_key: AssociationId,
    name: String,
    enabled: bool,
    handle: Option<String>,
    bare_names: bool,
    #[serde(rename(serialize = "ends", deserialize = "isBeingDeleted"))]
    is_being_deleted: bool,
    home: Option<String>,
    api_users: u64,
    ftp_accounts: u64,
    #[serde(flatten)]
    limits: LimitsInfo,
    /// Only in responses to requests that wait.
    #[serde(default, skip_serializing)]
    is_ready: bool,
}

impl AdminClient {
    /// Creates an association with its home on a node, and waits until the node serves it.
    ///
    /// Without `home`, chooses the running node with the fewest associations. With the `key` of an existing
    /// association of the same name and home, changes nothing, so that the call can be repeated.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the association was not created.
    pub fn create_association(
        &self,
        name: &str,
        key: Option<AssociationId>,
        home: Option<&str>,
        wait_s: u64,
    ) -> Result<CommandOutput, String> {
        if let Some(key) = key
            && let Some(known) = self.find(&path_of(key))?
        {
            let known: AssociationInfo = read(&known)?;
            if known.name != name || home.is_some_and(|home| known.home.as_deref() != Some(home)) {
                return Err(format!(
                    "cannot create association {key}: it exists with another name or home; see association show {key}"
                ));
            }
            return Ok(association_output(&known, &[("created", false.into())]));
        }
        let home = self.choose_home(home)?;
        let created = if let Some(members) = self.members() {
            let key = key.unwrap_or_else(AssociationId::random);
            members.change(&RegistryCommand::CreateAssociation {
                key,
                name: name.to_owned(),
                node: Some(parse_node(&home)?),
                created_at: Some(now_ms()),
                created_by: None,
            })?;
            self.get(&path_of(key))?
        } else {
            let association = json!({ "name": name, "associationKey": key, "home": home });
            self.create("/admin/associations", &association)?
        };
        let created: AssociationInfo = read(&created)?;
        // The association exists, so a failure while waiting must not hide its key.
        let waited = self.wait_for_home_node(created.association_key, wait_s);
        let is_ready = matches!(waited, Ok(Some(AssociationInfo { is_ready: true, .. })));
        let more = [("created", true.into()), ("ready", is_ready.into())];
        let mut output = association_output(&created, &more);
        if !is_ready {
            output.text += &format!("node {home} does not serve it yet, and will as soon as it can\n");
        }
        Ok(output)
    }

    /// Waits until the home node has created or deleted an association.
    ///
    /// Returns the state of the association after that or the timeout; `None` if it does not exist.
    fn wait_for_home_node(&self, key: AssociationId, wait_s: u64) -> Result<Option<AssociationInfo>, String> {
        let mut left_s = wait_s;
        loop {
            let next_s = left_s.min(WAIT_MAX_S);
            left_s -= next_s;
            let Some(state) = self.find(&format!("{}?wait={next_s}", path_of(key)))? else {
                return Ok(None);
            };
            let state: AssociationInfo = read(&state)?;
            if state.is_ready || left_s == 0 {
                return Ok(Some(state));
            }
        }
    }

    /// Lists all associations.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node does not reply or refuses the token.
    pub fn list_associations(&self) -> Result<CommandOutput, String> {
        let all = self.request_associations()?;
        Ok(CommandOutput::new(all.iter().map(line).collect(), json!(all)))
    }

    /// Returns the key of an association, given its key, handle or name. The only one needs no name.
    ///
    /// # Errors
    ///
    /// Message with the cause, unless exactly one association matches.
    pub fn association_key(&self, named: Option<&str>) -> Result<AssociationId, String> {
        if let Some(key) = named.and_then(|named| named.parse::<AssociationId>().ok()) {
            return Ok(key);
        }
        choose(&self.request_associations()?, named)
    }

    /// Shows the address that creates the first administrator.
    pub(crate) fn issue_setup_url(&self, named: Option<&str>) -> Result<CommandOutput, String> {
        let issued = self.post(&format!(
            "/admin/associations/{}/setup",
            self.association_key(named)?
        ))?;
        let url = crate::history::text_at(&issued, "/url");
        let text = format!("Open this address in a browser to create the administrator: {url}\n");
        Ok(CommandOutput::new(text, issued))
    }

    fn request_associations(&self) -> Result<Vec<AssociationInfo>, String> {
        let all = self.list(&format!("/admin/associations?{PAGES}"))?;
        all.iter().map(read).collect()
    }

    /// Returns the text that follows `Username` in logins; empty if the name alone works.
    pub(crate) fn login_suffix(&self, key: AssociationId) -> Result<String, String> {
        let association: AssociationInfo = read(&self.get(&path_of(key))?)?;
        Ok(match association.handle {
            _ if association.bare_names => String::new(),
            Some(handle) => format!("@{handle}"),
            None => format!("@{key}"),
        })
    }

    /// Returns one association with its usage and limits.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the association does not exist.
    pub fn show_association(&self, key: AssociationId) -> Result<CommandOutput, String> {
        let association: AssociationInfo = read(&self.get(&path_of(key))?)?;
        let mut output = association_output(&association, &[]);
        output.text += &association.limits.lines();
        Ok(output)
    }

    /// Changes an association.
    ///
    /// # Errors
    ///
    /// Message with the cause, if nothing was changed.
    pub fn update_association(
        &self,
        key: AssociationId,
        change: AssociationChange,
    ) -> Result<CommandOutput, String> {
        if let Some(members) = self.members() {
            members.change(&RegistryCommand::ChangeAssociation { key, change })?;
            return self.show_association(key);
        }
        let fields = [
            ("name", change.name.map(Value::from)),
            ("enabled", change.enabled.map(Value::from)),
            ("handle", change.handle.map(Value::from)),
            ("bareNames", change.bare_names.map(Value::from)),
            ("corsOrigins", change.cors_origins.map(Value::from)),
            ("binDays", edited(&change.bin_days)),
            ("historyDays", edited(&change.history_days)),
            ("minPasswordLength", edited(&change.min_password_length)),
            ("historyMaxBytes", edited(&change.history_max_bytes)),
            ("keepReplaced", change.keep_replaced.map(Value::from)),
            (
                "sharing",
                change.forbids_sharing.map(|forbidden| Value::from(!forbidden)),
            ),
        ];
        let change = changed_fields(fields.into_iter().chain(limit_fields(&change.limits)));
        self.update(&path_of(key), &change)?;
        self.show_association(key)
    }

    /// Deletes a disabled association, and waits until its node has deleted the files.
    ///
    /// With `force`, does not wait for a lost node. If the node returns later, it keeps files that nobody can
    /// reach.
    ///
    /// # Errors
    ///
    /// Message with the cause.
    pub fn delete_association(
        &self,
        key: AssociationId,
        force: bool,
        wait_s: u64,
    ) -> Result<CommandOutput, String> {
        match self.members() {
            Some(members) => members.delete_association(key, force)?,
            None => self.delete(&format!("{}?force={force}", path_of(key)))?,
        }
        let Some(state) = self.wait_for_home_node(key, wait_s)? else {
            return Ok(CommandOutput::new(
                format!("association {key} is deleted\n"),
                json!({ "associationKey": key, "deleted": true }),
            ));
        };
        let node = state.home.unwrap_or_default();
        Ok(CommandOutput::new(
            format!(
                "association {key} is being deleted: node {node} will delete its files as soon as it can\n"
            ),
            json!({ "associationKey": key, "deleted": false, "waitsFor": node }),
        ))
    }
}

/// Returns the association with a handle or name, or the only one.
fn choose(all: &[AssociationInfo], named: Option<&str>) -> Result<AssociationId, String> {
    let Some(named) = named else {
        return match all {
            [only] => Ok(only.association_key),
            _ => Err(format!(
                "there are {} associations; select one with --association, see association list",
                all.len()
            )),
        };
    };
    let has_handle = |association: &&AssociationInfo| {
        let handle = association.handle.as_deref();
        handle.is_some_and(|handle| handle.eq_ignore_ascii_case(named))
    };
    // Only one association can have a handle, but several can have the same name.
    if let Some(association) = all.iter().find(has_handle) {
        return Ok(association.association_key);
    }
    let mut same_name = all.iter().filter(|association| association.name == named);
    match (same_name.next(), same_name.next()) {
        (Some(association), None) => Ok(association.association_key),
        (Some(_), Some(_)) => Err(format!(
            "several associations have the name {named:?}; use a key of association list"
        )),
        (None, _) => Err(format!(
            "the association {named:?} does not exist; see association list"
        )),
    }
}

fn path_of(key: AssociationId) -> String {
    format!("/admin/associations/{key}")
}

fn association_output(association: &AssociationInfo, more: &[(&str, Value)]) -> CommandOutput {
    let mut json = json!(association);
    if let Some(object) = json.as_object_mut() {
        object.extend(more.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    }
    CommandOutput::new(line(association), json)
}

fn line(association: &AssociationInfo) -> String {
    let state = match (association.is_being_deleted, association.enabled) {
        (true, _) => "deleting",
        (false, true) => "enabled",
        (false, false) => "disabled",
    };
    let home = home_node(association.home.as_deref());
    let mut text = format!("{} {state}, {home}", association.association_key);
    // Writing to a String cannot fail.
    if let Some(handle) = &association.handle {
        let _ = write!(text, ", handle {handle}");
    }
    if association.bare_names {
        text += ", logins without handle";
    }
    let _ = writeln!(
        text,
        ", {} API users, {} FTP accounts{}: {}",
        association.api_users,
        association.ftp_accounts,
        association.limits.size(),
        association.name
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn associations_are_chosen_by_handle_or_name() {
        let association = |key: u128, name: &str, handle: Option<&str>| AssociationInfo {
            association_key: AssociationId::from_u128(key),
            name: name.to_owned(),
            enabled: true,
            handle: handle.map(str::to_owned),
            bare_names: false,
            is_being_deleted: false,
            home: None,
            api_users: 0,
            ftp_accounts: 0,
            limits: LimitsInfo::default(),
            is_ready: true,
        };
        let all = [
            association(1, "Acme", None),
            association(2, "Other", Some("acme")),
            association(3, "Twin", None),
            association(4, "Twin", None),
        ];
        let key = |number| Ok(AssociationId::from_u128(number));
        assert_eq!(choose(&all, Some("Other")), key(2));
        assert_eq!(choose(&all, Some("ACME")), key(2));
        assert_eq!(choose(&all, Some("Acme")), key(2), "a handle precedes a name");
        assert_eq!(choose(&all[..1], None), key(1));
        for (all, named, cause) in [
            (&all[..], Some("Twin"), "several"),
            (&all, Some("Nobody"), "does not exist"),
            (&all, None, "--association"),
            (&[], None, "0 associations"),
        ] {
            assert!(choose(all, named).unwrap_err().contains(cause));
        }
    }

    #[test]
    fn the_output_keeps_its_names() {
        let response = json!({
            "associationKey": AssociationId::from_u128(1), "name": "Acme", "enabled": false, "isBeingDeleted": true,
            "handle": "acme", "bareNames": true, "home": "00c0ffee00c0ffee", "apiUsers": 1, "ftpAccounts": 2,
            "isReady": false,
        });
        let output = association_output(&read(&response).unwrap(), &[("created", true.into())]);
        assert_eq!(
            output.json,
            json!({
                "associationKey": AssociationId::from_u128(1), "name": "Acme", "enabled": false, "ends": true,
                "handle": "acme", "bareNames": true, "home": "00c0ffee00c0ffee", "apiUsers": 1, "ftpAccounts": 2,
                "created": true,
            })
        );
        assert_eq!(
            output.text,
            "00000000-0000-0000-0000-000000000001 deleting, home node 00c0ffee00c0ffee, handle acme, logins without \
             handle, 1 API users, 2 FTP accounts: Acme\n"
        );
    }
}
