//! Users in a dump of SFTPGo (`dumpdata`).

use std::collections::BTreeMap;
use std::path::Path;

use filegrid_common::calendar::DAY_MS;
use filegrid_common::registry::{Access, Edit};
use filegrid_common::registry::{Right, Rights};
use filegrid_tree::TreePath;
use serde::Deserialize;
use serde_json::Value;

use super::rights::OldFolder;
use super::sftpgo_filters::apply_filters;
use super::{OldAccount, OldPassword, is_listed, read_text};

/// Parts of a dump that restrict no user.
const DUMP_HARMLESS: &str = "admins api_keys configs event_actions folders groups roles shares users version";
/// Fields of users, of the settings of groups and of their filters that are evaluated here.
const APPLIED: &str = "allowed_ip denied_login_methods denied_protocols description download_bandwidth expiration_date \
    expires_in file_patterns filesystem filters groups home_dir max_sessions password permissions public_keys \
    quota_files quota_size status upload_bandwidth username virtual_folders";
/// Such fields that do not limit logins or access to files.
const HARMLESS: &str = "additional_* allow_api_key_auth created_at default_shares_expiration disable_fs_checks email \
    external_auth_cache_time first_* gid has_password hooks id last_* oidc_custom_fields \
    password_strength recovery_codes role start_directory tls_certs tls_username uid updated_at used_* user_type";
/// Options of `web_client` that disable only what does not exist here.
const WEB_HARMLESS: &str = "api-key-auth-change-disabled info-change-disabled mfa-disabled password-reset-disabled \
    publickey-change-disabled tls-cert-change-disabled";

/// Explanation of a restriction that the importer cannot keep.
pub(super) const NO_EQUIVALENT: &str = "this setting of SFTPGo has no equivalent";

/// Types of groups. A user inherits single values from its primary group,
/// and lists from all but memberships.
const PRIMARY: u64 = 1;
const MEMBERSHIP: u64 = 3;
/// Provider of encrypted files in the home directory.
const ENCRYPTED_DISK: u64 = 4;
/// Unit of bandwidths.
const KIB: u64 = 1024;

#[derive(Deserialize)]
struct SftpgoUser {
    username: String,
    #[serde(default)]
    status: i64,
    #[serde(default)]
    password: String,
    public_keys: Option<Vec<String>>,
    #[serde(default)]
    description: String,
    #[serde(default)]
    role: String,
    #[serde(default)]
    created_at: i64,
    groups: Option<Vec<Value>>,
}

/// A user with the groups from which it inherits.
struct UserSettings<'d> {
    user: &'d Value,
    /// Settings of the primary group; null without one.
    primary: &'d Value,
    groups: Vec<&'d Value>,
}

/// Reads the users of a dump.
///
/// # Errors
///
/// Message with the file and its fault.
pub fn read_sftpgo(file: &Path) -> Result<Vec<OldAccount>, String> {
    let invalid = |cause: &dyn std::fmt::Display| {
        format!(
            "{} is not a dump of SFTPGo: {cause}; expected the JSON of Maintenance, Backup or of /api/v2/dumpdata",
            file.display()
        )
    };
    let dump: Value = serde_json::from_str(&read_text(file)?).map_err(|error| invalid(&error))?;
    let Some(users) = dump["users"].as_array() else {
        return Err(match dump["error"].as_str() {
            Some(error) => invalid(&format_args!("it is the error {error:?}")),
            None => invalid(&"it has no list of users"),
        });
    };
    let account = |(index, user): (usize, _)| {
        convert(user, &dump).map_err(|error| invalid(&format_args!("user {}: {error}", index + 1)))
    };
    users.iter().enumerate().map(account).collect()
}

fn convert(user: &Value, dump: &Value) -> Result<OldAccount, serde_json::Error> {
    let known = SftpgoUser::deserialize(user)?;
    let mut account = OldAccount::new(&known.username, "", Access::ReadOnly);
    account.password = (!known.password.is_empty()).then_some(OldPassword::Hash(known.password));
    account.keys = known.public_keys.unwrap_or_default().join("\n");
    account.description = known.description;
    if known.status != 1 {
        account.disable("SFTPGo has disabled it");
    }
    let settings = UserSettings::new(user, &known.groups.unwrap_or_default(), dump, &mut account);
    account.home = match settings.primary["home_dir"].as_str() {
        None | Some("") => user["home_dir"].as_str().unwrap_or_default().to_owned(),
        Some(home) => home
            .replace("%username%", &known.username)
            .replace("%role%", &known.role),
    };
    settings.apply_permissions(&known.username, dump, &mut account);
    settings.apply_limits(&mut account)?;
    let days: i64 = settings.number("expires_in")?.unwrap_or(0);
    let by_group = (days > 0).then(|| known.created_at.saturating_add(days.saturating_mul(DAY_MS)));
    if let Some(time_ms) = settings.number::<i64>("expiration_date")?.or(by_group) {
        account.expire(time_ms);
    }
    let filters: Vec<_> = settings.all().map(|of| &of["filters"]).collect();
    apply_filters(&filters, &mut account);
    settings.note_storage(&mut account);
    let own = settings
        .all()
        .flat_map(|of| fields(of).chain(fields(&of["filters"])));
    let common = fields(dump).filter(|(name, _)| !is_listed(DUMP_HARMLESS, name));
    for (name, _) in own
        .filter(|(name, value)| may_restrict(name, value))
        .chain(common)
    {
        account.restrict(name, NO_EQUIVALENT);
    }
    Ok(account)
}

impl<'d> UserSettings<'d> {
    fn new(user: &'d Value, memberships: &[Value], dump: &'d Value, account: &mut OldAccount) -> Self {
        let mut settings = Self {
            user,
            primary: &Value::Null,
            groups: Vec::new(),
        };
        for membership in memberships.iter().filter(|group| group["type"] != MEMBERSHIP) {
            let name = &membership["name"];
            let Some(group) = items(&dump["groups"]).find(|group| group["name"] == *name) else {
                account.restrict("groups", &format!("the dump lacks its group {name}"));
                continue;
            };
            if membership["type"] == PRIMARY {
                settings.primary = &group["user_settings"];
            }
            settings.groups.push(group);
        }
        settings
    }

    /// Returns the user and the settings of its groups.
    fn all(&self) -> impl Iterator<Item = &'d Value> {
        let groups = self.groups.iter().map(|group| &group["user_settings"]);
        std::iter::once(self.user).chain(groups)
    }

    /// Returns a number of the user, or else of its primary group; `None` for 0.
    fn number<T: Deserialize<'d>>(&self, name: &str) -> Result<Option<T>, serde_json::Error> {
        let value = [&self.user[name], &self.primary[name]]
            .into_iter()
            .find(|value| !is_default(value));
        let value = value.map(T::deserialize).transpose();
        value.map_err(|error| serde::de::Error::custom(format_args!("{name}: {error}")))
    }

    fn apply_limits(&self, account: &mut OldAccount) -> Result<(), serde_json::Error> {
        let edit = |name, unit: u64| {
            let number = self.number::<u64>(name);
            number.map(|number| number.map_or(Edit::Keep, |number| Edit::Set(number.saturating_mul(unit))))
        };
        let limits = &mut account.limits;
        limits.max_bytes = edit("quota_size", 1)?;
        limits.max_files = edit("quota_files", 1)?;
        limits.upload_bytes_per_second = edit("upload_bandwidth", KIB)?;
        limits.download_bytes_per_second = edit("download_bandwidth", KIB)?;
        limits.max_sessions = self.number("max_sessions")?.map_or(Edit::Keep, Edit::Set);
        let mut networks = Vec::new();
        for of in self.all() {
            networks.extend(
                Option::<Vec<String>>::deserialize(&of["filters"]["allowed_ip"])?.unwrap_or_default(),
            );
        }
        if !networks.is_empty() {
            limits.allowed_networks = Edit::Set(networks);
        }
        Ok(())
    }

    fn apply_permissions(&self, username: &str, dump: &Value, account: &mut OldAccount) {
        let root = self.primary["permissions"]
            .get("/")
            .unwrap_or(&self.user["permissions"]["/"]);
        account.set_rights(|right| permits(root, right));
        let name_of = |path: &str| TreePath::from_walk(&path.replace("%username%", username));
        // The user wins over its groups.
        let mut folders = BTreeMap::new();
        for (path, permissions) in self
            .all()
            .filter_map(|of| of["permissions"].as_object())
            .flatten()
        {
            if path.contains(['*', '?', '[']) {
                account.restrict(
                    "permissions",
                    &format!("a folder cannot have a pattern such as {path}"),
                );
            } else if path != "/" {
                let rights: Rights = Right::ALL
                    .into_iter()
                    .filter(|right| permits(permissions, *right))
                    .collect();
                folders.entry(name_of(path)).or_insert((None, Some(rights)));
            }
        }
        let owners = std::iter::once(&self.user).chain(&self.groups);
        for folder in owners.flat_map(|of| items(&of["virtual_folders"])) {
            let name = name_of(folder["virtual_path"].as_str().unwrap_or("?"));
            // A group has only the name of the folder.
            let stored = items(&dump["folders"])
                .find(|stored| stored["name"] == folder["name"])
                .unwrap_or(folder);
            let source = stored["mapped_path"]
                .as_str()
                .filter(|_| is_default(&stored["filesystem"]["provider"]));
            if source.is_none() {
                account.notes.push(format!(
                    "its virtual folder {name} is lost: its files are not plain files of that machine"
                ));
            }
            if ["quota_size", "quota_files"]
                .iter()
                .any(|quota| folder[quota].as_i64() > Some(0))
            {
                account.restrict(
                    "folder_quota",
                    &format!("its virtual folder {name} had a quota of its own"),
                );
            }
            let known = &mut folders.entry(name).or_insert((None, None)).0;
            *known = known
                .take()
                .or(source.map(|source| source.replace("%username%", username)));
        }
        let mut above: Vec<(TreePath, Rights)> = Vec::new();
        for (name, (source, rights)) in folders {
            above.retain(|(directory, _)| name.starts_with(directory));
            let inherited = above.last().map_or(account.rights, |(_, rights)| *rights);
            let rights = rights.unwrap_or(inherited);
            if source.is_some() || rights != inherited {
                account.folders.push(OldFolder {
                    name: name.to_string(),
                    source,
                    rights,
                });
                above.push((name, rights));
            }
        }
    }

    /// Notes files that are not in the home directory.
    fn note_storage(&self, account: &mut OldAccount) {
        let providers = [self.primary, self.user].map(|of| &of["filesystem"]["provider"]);
        if let Some(provider) = providers.into_iter().find(|provider| !is_default(provider)) {
            let note = "its files are not plain files of that machine: download them with a client";
            account.notes.push(note.to_owned());
            if *provider != ENCRYPTED_DISK {
                account.restrict("filesystem", "its storage confined it, not its home directory");
            }
        }
    }
}

/// Returns true if a list of permissions grants a right.
fn permits(permissions: &Value, right: Right) -> bool {
    let has = |name: &str| items(permissions).any(|permission| permission == "*" || permission == name);
    match right {
        Right::List => has("list"),
        Right::Download => has("download"),
        Right::Upload => has("upload"),
        Right::Mkdir => has("create_dirs"),
        Right::Overwrite => has("overwrite"),
        Right::Delete => has("delete") || has("delete_files") && has("delete_dirs"),
        Right::Rename => has("rename") || has("rename_files") && has("rename_dirs"),
    }
}

/// Returns true unless a field is applied, or known to be harmless.
fn may_restrict(name: &str, value: &Value) -> bool {
    match name {
        "totp_config" => !is_default(&value["enabled"]),
        "web_client" => {
            !items(value).all(|option| is_listed(WEB_HARMLESS, option.as_str().unwrap_or_default()))
        }
        name => !is_listed(APPLIED, name) && !is_listed(HARMLESS, name),
    }
}

/// Returns the fields of an object that are set.
fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| !is_default(value))
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Returns true if a value stands for a property that is not set.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_default),
    }
}
