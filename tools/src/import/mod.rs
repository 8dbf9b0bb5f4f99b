//! Import of accounts and files from other servers.
//!
//! An import never grants more than the other server did. Each reader lists the settings that it applies, and those
//! that are harmless. Any other setting is a restriction: the account is created disabled, with a note that names it.

mod directives;
mod equivalents;
pub mod files;
mod passwd;
mod rights;
mod sftpgo;
mod sftpgo_filters;
mod sheet;
mod vsftpd;
mod vsftpd_conf;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::path::{Component, Path};

use filegrid_common::clock::now_ms;
use filegrid_common::limits::ACCOUNT_KEYS_MAX_COUNT;
use filegrid_common::registry::{
    Access, FileRights, Limits, LimitsChange, NewAccount, Registry, RegistryCommand, Rights,
};
use filegrid_common::{imported_hash, public_keys, text_file};
use filegrid_tree::AssociationId;
use serde::Serialize;
use serde_json::{Value, json};

pub use self::equivalents::Equivalent;
pub use self::passwd::{read_proftpd, read_system_users};
pub use self::rights::OldFolder;
use self::rights::access_name;
pub use self::sftpgo::read_sftpgo;
pub use self::vsftpd::read_vsftpd;
use crate::account::{AccountValues, ClientOptions, accounts_of};
use crate::admin_client::AdminClient;
use crate::output::CommandOutput;

/// Hash that stands for a password in plain text while the rules are checked.
const SOME_HASH: &str = "$argon2id$";

/// Beginning of the year 9999, the last one that RFC 3339 can express.
const LAST_EXPIRY_MS: i64 = 253_370_764_800_000;

/// Account of another server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldAccount {
    /// Name for logins.
    pub username: String,
    /// Home directory on the other server.
    pub home: String,
    /// Smallest permission that contains its rights.
    pub access: Access,
    /// Rights on the home directory.
    pub rights: Rights,
    /// Directories with other rights, and virtual folders.
    pub folders: Vec<OldFolder>,
    /// Password, if it has one.
    pub password: Option<OldPassword>,
    /// Public keys in the format of `authorized_keys`.
    pub keys: String,
    /// Free text.
    pub description: String,
    /// False if logins are refused.
    pub is_enabled: bool,
    /// Limits that have an equivalent here.
    pub limits: LimitsChange,
    /// True if FTP transfers in `TYPE A` convert line ends.
    pub convert_ascii: bool,
    /// Restrictions that it keeps, each with its name for `--waive`.
    pub equivalents: Vec<(&'static str, Equivalent)>,
    /// Restrictions that have no equivalent here: their names for `--waive`, and their explanations.
    pub restrictions: BTreeMap<String, String>,
    /// Other differences.
    pub notes: Vec<String>,
    /// Reason not to import the account.
    pub refusal: Option<String>,
}

/// Password of an account on another server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OldPassword {
    /// The password itself.
    Plain(String),
    /// Its hash. `!` in front means that it is locked.
    Hash(String),
}

// A doc comment here would replace the help text of the command.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportOptions {
    /// Directory of the other server that --to replaces.
    /// With /srv/ftp, the home directory /srv/ftp/anna becomes the root directory /anna.
    #[arg(long, value_name = "DIR", default_value = "/")]
    strip: String,
    /// Directory here with the home directories.
    #[arg(long, value_name = "PATH", default_value = "/")]
    to: String,
    /// Restrictions of the other server to drop, as the notes name them, separated by commas.
    /// An account with any other restriction that has no equivalent here is created disabled.
    #[arg(long = "waive", value_name = "NAMES", value_delimiter = ',')]
    waived: Vec<String>,
    /// Show the accounts and what is lost, and create nothing.
    #[arg(long = "dry-run")]
    is_dry_run: bool,
    #[command(flatten)]
    client_options: ClientOptions,
}

/// Account in the output, with its state after the import.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ImportedAccount {
    username: String,
    access_rights: Access,
    /// Root directory here; `None` if the home directory has no equivalent.
    chroot: Option<String>,
    state: ImportState,
    /// `None` unless the account is new or was created.
    #[serde(skip_serializing_if = "Option::is_none")]
    enabled: Option<bool>,
    /// True if the account is new or was created, and converts line ends.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    convert_ascii: bool,
    /// Names of the restrictions for which it is disabled.
    restrictions: Vec<String>,
    notes: Vec<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
enum ImportState {
    /// A run without `--dry-run` would create it.
    New,
    Created,
    /// An account with this name exists and was not changed.
    Exists,
    /// It cannot be imported; the last note is the reason.
    Refused,
}

impl ImportState {
    fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Created => "created",
            Self::Exists => "exists",
            Self::Refused => "refused",
        }
    }
}

impl OldPassword {
    /// Returns the hash in a field of passwd(5) or shadow(5); `None` if no password can log in.
    fn of_field(field: &str) -> Option<Self> {
        let is_hash = !matches!(field.trim_start_matches('!'), "" | "*" | "x");
        is_hash.then(|| Self::Hash(field.to_owned()))
    }
}

impl OldAccount {
    /// Returns an enabled account without password, keys and notes.
    fn new(username: &str, home: &str, access: Access) -> Self {
        Self {
            username: username.to_owned(),
            home: home.to_owned(),
            access,
            rights: access.into(),
            folders: Vec::new(),
            password: None,
            keys: String::new(),
            description: String::new(),
            is_enabled: true,
            limits: LimitsChange::default(),
            convert_ascii: false,
            equivalents: Vec::new(),
            restrictions: BTreeMap::new(),
            notes: Vec::new(),
            refusal: None,
        }
    }

    /// Disables an account that cannot log in at the other server.
    fn disable(&mut self, cause: &str) {
        self.is_enabled = false;
        self.notes.push(format!("disabled: {cause}"));
    }

    /// Records a restriction that has no equivalent here.
    fn restrict(&mut self, name: &str, explanation: &str) {
        self.restrictions
            .entry(name.to_owned())
            .or_insert_with(|| explanation.to_owned());
    }

    /// Records the time at which the account expires, in Unix milliseconds.
    fn expire(&mut self, time_ms: i64) {
        if time_ms <= now_ms() {
            self.disable("it has expired");
        } else {
            self.equivalents
                .push(("expiry", Equivalent::Expiry(time_ms.min(LAST_EXPIRY_MS))));
        }
    }

    /// Disables the account for each restriction that is not waived, and returns their names.
    fn enforce(&mut self, waived: &[String]) -> Vec<String> {
        let is_waived = |name: &str| waived.iter().any(|waived| waived.eq_ignore_ascii_case(name));
        self.waive_rights(is_waived);
        let dropped = self.equivalents.extract_if(.., |(name, _)| is_waived(name));
        let dropped: BTreeSet<_> = dropped.map(|(name, _)| name).collect();
        let dropped = dropped
            .into_iter()
            .filter(|name| !self.restrictions.contains_key(*name));
        self.notes.extend(dropped.map(|name| format!("waived: {name}")));
        let mut enforced = Vec::new();
        for (name, explanation) in std::mem::take(&mut self.restrictions) {
            let shown = name.escape_debug();
            if is_waived(&name) {
                self.notes.push(format!("waived: {shown}: {explanation}"));
            } else {
                self.disable(&format!("{shown}: {explanation}"));
                enforced.push(name);
            }
        }
        enforced
    }

    /// Replaces the notes by the ways in which an existing account may allow more than this one.
    fn compare(&mut self, stored: &Value, root: Option<&str>) {
        let is_enabled_here = stored["enabled"] == true;
        self.notes
            .retain(|note| is_enabled_here && note.starts_with("disabled: "));
        for note in &mut self.notes {
            *note = format!("it is enabled here, but would be {note}");
        }
        let wanted = equivalents::combine(self.equivalents.iter().map(|(_, equivalent)| equivalent));
        let wanted = json!(wanted);
        let fields = wanted.as_object().into_iter().flat_map(|fields| fields.keys());
        for field in fields.filter(|field| is_enabled_here && stored[field].is_null()) {
            self.notes
                .push(format!("it has no {field} here: see account update"));
        }
        let has_own_rights = self.rights != self.access.into() || !self.folders.is_empty();
        if is_enabled_here && has_own_rights && stored["rights"].is_null() && stored["folders"].is_null() {
            self.notes
                .push("it has no rights or folders here: see account update".to_owned());
        }
        let [access, chroot] =
            ["accessRights", "chroot"].map(|name| stored[name].as_str().unwrap_or_default());
        if access != access_name(self.access) || root.is_some_and(|root| Path::new(root) != Path::new(chroot))
        {
            self.notes
                .push(format!("it keeps {access} in {chroot}: see account update"));
        }
    }

    /// Returns the values of the account here. Adds what is lost to the notes.
    ///
    /// The `chosen` options of the command line win over those of the other server.
    ///
    /// # Errors
    ///
    /// The reason not to import it.
    fn convert(
        &mut self,
        root: Result<String, String>,
        options: &ImportOptions,
    ) -> Result<AccountValues, String> {
        if let Some(reason) = self.refusal.take() {
            return Err(reason);
        }
        if [&self.username, &self.home]
            .iter()
            .any(|text| text.contains(char::REPLACEMENT_CHARACTER))
        {
            return Err("its name or home directory is not UTF-8".to_owned());
        }
        let restrictions = equivalents::combine(self.equivalents.iter().map(|(_, equivalent)| equivalent));
        if restrictions.is_none() {
            self.disable("it could use no protocol");
        }
        let (chosen, mut restrictions) = (options.client_options, restrictions.unwrap_or_default());
        let FileRights { rights, folders } = self.file_rights(|source| root_of(source, options))?;
        restrictions.rights = rights;
        restrictions.folders = (!folders.is_empty()).then_some(folders);
        let keys = usable_keys(&self.keys, &mut self.notes);
        let mut account = AccountValues {
            username: Some(self.username.clone()),
            access_rights: Some(self.access),
            chroot: Some(root?),
            rsa_key: (!keys.is_empty()).then_some(keys),
            description: Some(text_file::one_line(&self.description)),
            enabled: Some(self.is_enabled),
            limits: self.limits.clone(),
            restrictions,
            client_options: chosen,
            ..AccountValues::default()
        };
        // A node of an earlier version refuses the field, also if it is false.
        let converts = chosen.convert_ascii.unwrap_or(self.convert_ascii);
        account.client_options.convert_ascii = converts.then_some(true);
        match &self.password {
            None => {}
            Some(OldPassword::Plain(password)) if password.contains(char::REPLACEMENT_CHARACTER) => {
                self.notes
                    .push("its password is lost: it is not UTF-8".to_owned());
            }
            Some(OldPassword::Plain(password)) => account.password = Some(password.clone()),
            Some(OldPassword::Hash(hash)) => {
                let unlocked = hash.trim_start_matches('!');
                match imported_hash::check(unlocked) {
                    Err(reason) => self.notes.push(format!("its password is lost: {reason}")),
                    Ok(()) if unlocked == hash => account.password_hash = Some(hash.clone()),
                    Ok(()) if account.rsa_key.is_some() => {
                        self.notes
                            .push("its password was locked, so only its keys are imported".to_owned());
                    }
                    Ok(()) => {
                        self.notes.push("disabled: it was locked".to_owned());
                        account.password_hash = Some(unlocked.to_owned());
                        account.enabled = Some(false);
                    }
                }
            }
        }
        let has_login =
            account.password.is_some() || account.password_hash.is_some() || account.rsa_key.is_some();
        if has_login {
            Ok(account)
        } else {
            Err("it needs a new password: create it with account create".to_owned())
        }
    }
}

impl AdminClient {
    /// Creates the accounts of another server. It can be repeated: existing accounts do not change.
    ///
    /// # Errors
    ///
    /// Message with the cause, if the node refuses an account that follows the rules or does not reply.
    pub(crate) fn import_accounts(
        &self,
        association: AssociationId,
        accounts: Vec<OldAccount>,
        options: &ImportOptions,
    ) -> Result<CommandOutput, String> {
        let suffix = self.login_suffix(association)?;
        let known = self.list(&accounts_of(association))?;
        let known: BTreeMap<&str, &Value> = known
            .iter()
            .filter_map(|account| Some((account["username"].as_str()?, account)))
            .collect();
        let mut rules = AccountRules::new(association);
        let mut imported = Vec::new();
        for mut old in accounts {
            let root = root_of(&old.home, options);
            let chroot = root.clone().ok();
            let mut restrictions = old.enforce(&options.waived);
            let mut enabled = None;
            let mut convert_ascii = false;
            let state = if let Some(stored) = known.get(old.username.as_str()) {
                old.compare(stored, chroot.as_deref());
                ImportState::Exists
            } else {
                let account = old.convert(root, options);
                let account = account.and_then(|account| rules.check(account));
                enabled = account.as_ref().ok().and_then(|account| account.enabled);
                convert_ascii = matches!(&account, Ok(new) if new.client_options.convert_ascii == Some(true));
                match account {
                    Err(reason) => {
                        old.notes.push(reason);
                        ImportState::Refused
                    }
                    Ok(_) if options.is_dry_run => ImportState::New,
                    Ok(account) => {
                        let created = self.create(&accounts_of(association), &json!(account));
                        created.map_err(|error| {
                            format!(
                                "cannot create the account {:?}: {error}; repeat the command to continue",
                                old.username
                            )
                        })?;
                        ImportState::Created
                    }
                }
            };
            if enabled.is_none() {
                restrictions.clear();
            }
            imported.push(ImportedAccount {
                username: old.username,
                access_rights: old.access,
                chroot,
                state,
                enabled,
                convert_ascii,
                restrictions,
                notes: old.notes,
            });
        }
        Ok(import_output(&imported, &suffix))
    }
}

/// Rules of the registry, applied to the accounts of an import before any of them is created.
struct AccountRules {
    registry: Registry,
    association: AssociationId,
}

impl AccountRules {
    fn new(association: AssociationId) -> Self {
        let mut registry = Registry::default();
        let create = RegistryCommand::CreateAssociation {
            key: association,
            name: String::new(),
            node: None,
            created_at: None,
            created_by: None,
        };
        // An empty registry accepts every association that exists.
        let _ = registry.apply(&create);
        Self {
            registry,
            association,
        }
    }

    /// Returns the account if the rules and the accounts before it allow it.
    fn check(&mut self, account: AccountValues) -> Result<AccountValues, String> {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let plain = account.password.is_some().then(|| SOME_HASH.to_owned());
        let create = RegistryCommand::CreateAccount {
            association: self.association,
            account: NewAccount {
                file_rights: FileRights {
                    rights: account.restrictions.rights,
                    folders: account.restrictions.folders.clone().unwrap_or_default(),
                },
                username: text(&account.username),
                access: Access::ReadOnly,
                chroot: text(&account.chroot),
                password_hash: account.password_hash.clone().or(plain),
                rsa_key: account.rsa_key.clone(),
                description: text(&account.description),
                enabled: true,
                limits: Limits::default().with(&account.limits),
                ..NewAccount::default()
            },
        };
        match self.registry.apply(&create) {
            Ok(_) => Ok(account),
            Err(refusal) => Err(refusal.to_string()),
        }
    }
}

/// Returns the root directory for a home directory of another server.
fn root_of(home: &str, options: &ImportOptions) -> Result<String, String> {
    let (path, strip) = (Path::new(home), Path::new(&options.strip));
    if !path.is_absolute() {
        return Err(format!("its home directory {home:?} is not an absolute path"));
    }
    let below = path
        .strip_prefix(strip)
        .map_err(|_| format!("its home directory {home} is not below {}", strip.display()))?;
    let names = below.components().filter(|part| *part != Component::CurDir);
    let root = names.fold(Path::new("/").join(&options.to), |root, name| root.join(name));
    Ok(root.to_string_lossy().into_owned())
}

/// Returns the keys that work here, one a line. Adds the others to the notes.
fn usable_keys(text: &str, notes: &mut Vec<String>) -> String {
    let mut keys = Vec::new();
    // A key with options, such as from= and command=, is among the errors: without them it would allow more.
    for (index, (_, key)) in public_keys::split(text).into_iter().enumerate() {
        match key {
            Ok(_) if keys.len() == ACCOUNT_KEYS_MAX_COUNT => {
                notes.push(format!(
                    "only its first {ACCOUNT_KEYS_MAX_COUNT} keys are imported"
                ));
                break;
            }
            Ok(line) => keys.push(line),
            Err(reason) => notes.push(format!("key {} is not imported: {reason}", index + 1)),
        }
    }
    keys.join("\n")
}

/// Reads a text file of another server. Names in other encodings than UTF-8 are refused later.
fn read_text(path: &Path) -> Result<String, String> {
    text_file::read_lossy(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
}

/// Works like [`read_text`], but returns `None` if the file does not exist.
fn read_optional(path: &Path) -> Result<Option<String>, String> {
    match std::fs::metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        _ => read_text(path).map(Some),
    }
}

/// Returns the trimmed lines with their numbers, without empty lines and comments.
fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Returns true if a name matches a word of a list. One `*` in a word stands for any text.
fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|word| match word.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => word == name,
    })
}

/// Returns the table of the accounts. `suffix` follows their names in logins, if not empty.
fn import_output(accounts: &[ImportedAccount], suffix: &str) -> CommandOutput {
    let name = |account: &ImportedAccount| account.username.escape_debug().to_string();
    let root = |account: &ImportedAccount| account.chroot.as_deref().unwrap_or("-").to_owned();
    let width = |text: &dyn Fn(&ImportedAccount) -> String| {
        accounts.iter().map(|account| text(account).chars().count()).max()
    };
    let names_width = width(&name).unwrap_or(0);
    let roots_width = width(&root).unwrap_or(0);
    let mut text = String::new();
    for account in accounts {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{:names_width$}  {}  {:roots_width$}  {}",
            name(account),
            access_name(account.access_rights),
            root(account),
            account.state.name()
        );
        for note in &account.notes {
            let _ = writeln!(text, "    {note}");
        }
    }
    let count = |state| accounts.iter().filter(|account| account.state == state).count();
    let states = [
        ImportState::New,
        ImportState::Created,
        ImportState::Exists,
        ImportState::Refused,
    ];
    let counts = states.into_iter().filter(|state| count(*state) > 0);
    let counts: Vec<_> = counts
        .map(|state| format!("{} {}", count(state), state.name()))
        .collect();
    let _ = writeln!(text, "{} accounts: {}", accounts.len(), counts.join(", "));
    let restricted = accounts.iter().filter(|account| !account.restrictions.is_empty());
    let names: BTreeSet<_> = restricted
        .clone()
        .flat_map(|account| &account.restrictions)
        .collect();
    if !names.is_empty() {
        let names: Vec<_> = names.iter().map(|name| name.escape_debug().to_string()).collect();
        let _ = writeln!(
            text,
            "{} of them disabled, because they could do more here: see account enable, or import new accounts with \
             --waive {}",
            restricted.count(),
            names.join(",")
        );
    }
    let converting = accounts.iter().filter(|account| account.convert_ascii).count();
    if converting > 0 {
        let _ = writeln!(
            text,
            "{converting} accounts convert line ends in FTP transfers of type ASCII: see --convert-ascii"
        );
    }
    if !suffix.is_empty() {
        let _ = writeln!(
            text,
            "clients must append {suffix} to these names, unless you allow bare names: see association update"
        );
    }
    CommandOutput {
        text,
        json: json!(accounts),
        status: u8::from(count(ImportState::Refused) > 0),
    }
}
