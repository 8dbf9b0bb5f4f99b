//! Accounts in the format of passwd(5): those of ProFTPD, and users of the system.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use filegrid_common::calendar::DAY_MS;
use filegrid_common::clock::now_ms;
use filegrid_common::registry::Access;
use filegrid_common::registry::Right;

use super::directives::Directives;
use super::vsftpd_conf::VsftpdConf;
use super::{OldAccount, OldPassword, content_lines, read_optional, read_text};

/// UIDs of people; others belong to the system and its services.
const PEOPLE: RangeInclusive<u32> = 1000..=59_999;
/// Largest `authorized_keys`: hundreds of keys.
const KEYS_FILE_MAX_BYTES: u64 = 256 << 10;

/// Line of passwd(5).
struct PasswdEntry<'t> {
    name: &'t str,
    password: &'t str,
    uid: u32,
    gid: &'t str,
    description: &'t str,
    home: &'t str,
    shell: &'t str,
}

impl<'t> PasswdEntry<'t> {
    /// Parses a line; `None` if it has too few fields.
    fn parse(line: &'t str) -> Option<Self> {
        let mut fields = line.split(':').map(str::trim);
        Some(Self {
            name: fields.next()?,
            password: fields.next()?,
            uid: fields.next()?.parse().ok()?,
            gid: fields.next()?,
            // Some tools fill the other parts with commas.
            description: fields.next()?.trim_end_matches(','),
            home: fields.next()?,
            shell: fields.next().unwrap_or_default(),
        })
    }
}

/// Files in `/etc` that restrict the users of a system or of ProFTPD. Each may be missing.
struct ServerFiles {
    /// Users that may not use FTP.
    ftpusers: String,
    shells: String,
    proftpd: Option<Directives>,
}

impl ServerFiles {
    fn read(etc: &Path, proftpd_conf: Option<&Path>) -> Result<Self, String> {
        let found = find_file(etc, &["proftpd/proftpd.conf", "proftpd.conf"]);
        let proftpd = proftpd_conf
            .or(found.as_deref())
            .map(|file| Directives::read(file, etc));
        Ok(Self {
            ftpusers: read_optional(&etc.join("ftpusers"))?.unwrap_or_default(),
            shells: read_optional(&etc.join("shells"))?.unwrap_or_default(),
            proftpd: proftpd.transpose()?,
        })
    }

    fn is_valid_shell(&self, shell: &str) -> bool {
        content_lines(&self.shells).any(|(_, valid)| valid == shell)
    }

    fn apply(&self, entry: &PasswdEntry<'_>, account: &mut OldAccount) {
        let is_always = |name, is_on| {
            self.proftpd
                .as_ref()
                .is_some_and(|conf| conf.is_always(name, is_on))
        };
        if !is_always("UseFtpUsers", false)
            && content_lines(&self.ftpusers).any(|(_, name)| name == entry.name)
        {
            account.restrict("ftpusers", "this file bans it from FTP");
        }
        if entry.uid == 0 && !is_always("RootLogin", true) {
            account.restrict("RootLogin", "without it, ProFTPD bans the UID 0");
        }
        let Some(proftpd) = &self.proftpd else {
            return;
        };
        proftpd.apply_proftpd(account);
        if !is_always("AllowOverwrite", true) {
            let rights = account.rights;
            account.set_rights(|right| rights.has(right) && right != Right::Overwrite);
        }
        if !is_always("RequireValidShell", false) && !self.is_valid_shell(entry.shell) {
            account.restrict("shell", "RequireValidShell bans it");
        }
    }
}

/// Returns the first of the files that exists in a directory.
fn find_file(directory: &Path, names: &[&str]) -> Option<PathBuf> {
    let mut files = names.iter().map(|name| directory.join(name));
    // A file that may not be read must cause an error later.
    files.find(|file| file.try_exists().unwrap_or(true))
}

/// Reads an `AuthUserFile` of ProFTPD. `groups` selects members of groups in an `AuthGroupFile`.
///
/// Without `conf`, the configuration of this machine applies, if it has one.
///
/// # Errors
///
/// Message with the file and its fault.
pub fn read_proftpd(
    users: &Path,
    conf: Option<&Path>,
    group_file: &Path,
    groups: &[String],
    access: Access,
) -> Result<Vec<OldAccount>, String> {
    let members = GroupMembers::read(group_file, groups)?;
    let text = read_text(users)?;
    let entries = entries(&text, users)?.into_iter();
    let selected = entries.filter(|entry| members.as_ref().is_none_or(|members| members.contain(entry)));
    let files = ServerFiles::read(Path::new("/etc"), conf)?;
    if files.proftpd.is_none() {
        crate::output::tell(
            "this machine has no proftpd.conf, so its restrictions are unknown; name it with --proftpd-conf",
        );
    }
    let account = |entry: PasswdEntry<'_>| {
        let mut account = OldAccount {
            password: OldPassword::of_field(entry.password),
            description: entry.description.to_owned(),
            // The default of ProFTPD, which its configuration may change.
            convert_ascii: true,
            ..OldAccount::new(entry.name, entry.home, access)
        };
        files.apply(&entry, &mut account);
        account
    };
    Ok(selected.map(account).collect())
}

/// Reads the users of a system from `passwd`, `shadow` and `group` in a directory.
///
/// Their keys are in `authorized_keys` in their home directories. The configurations of OpenSSH, vsftpd and
/// ProFTPD in the same directory restrict them.
/// Without `groups`, selects users by their UIDs; by default all that do not belong to the system.
///
/// # Errors
///
/// Message with the file and its fault.
pub fn read_system_users(
    etc: &Path,
    groups: &[String],
    uids: Option<&RangeInclusive<u32>>,
    access: Access,
) -> Result<Vec<OldAccount>, String> {
    let members = GroupMembers::read(&etc.join("group"), groups)?;
    let shadow = read_text(&etc.join("shadow"))?;
    let shadow: HashMap<&str, &str> = content_lines(&shadow)
        .filter_map(|(_, line)| line.split_once(':'))
        .collect();
    let files = ServerFiles::read(etc, None)?;
    let sshd = find_file(etc, &["ssh/sshd_config"]).map(|file| Directives::read(&file, etc));
    let sshd = sshd.transpose()?.unwrap_or_default();
    let vsftpd = find_file(etc, &["vsftpd.conf", "vsftpd/vsftpd.conf"]).map(|file| VsftpdConf::read(&file));
    // Without these settings, vsftpd does not serve users of the system as such.
    let vsftpd = vsftpd.transpose()?.filter(VsftpdConf::serves_system_users);
    let passwd = etc.join("passwd");
    let text = read_text(&passwd)?;
    let is_selected = |entry: &PasswdEntry<'_>| match &members {
        Some(members) => members.contain(entry),
        None => uids.unwrap_or(&PEOPLE).contains(&entry.uid),
    };
    let mut accounts = Vec::new();
    for entry in entries(&text, &passwd)?.into_iter().filter(is_selected) {
        let mut account = OldAccount {
            description: entry.description.to_owned(),
            ..OldAccount::new(entry.name, entry.home, access)
        };
        if PEOPLE.contains(&entry.uid) {
            let fields: Vec<_> = shadow.get(entry.name).unwrap_or(&"").split(':').collect();
            account.password = fields.first().and_then(|field| OldPassword::of_field(field));
            apply_aging(&fields, &mut account);
            read_keys(&mut account);
            files.apply(&entry, &mut account);
            sshd.apply_sshd(&mut account);
            if let Some(vsftpd) = &vsftpd {
                let own = vsftpd.apply(&mut account)?;
                own.set_rights(&mut account, true, access.into());
                if account.rights != access.into() {
                    account.notes.push("vsftpd.conf limits its rights".to_owned());
                }
                if own.get("local_root").is_some()
                    && own
                        .home(entry.name)
                        .is_some_and(|root| !Path::new(entry.home).starts_with(root))
                {
                    account.restrict("local_root", "vsftpd gave it another directory than its home");
                }
            }
            let has_no_shell = entry.shell.ends_with("/nologin") || entry.shell.ends_with("/false");
            let is_member = |group: &str| {
                let members = GroupMembers::read(&etc.join("group"), &[group.to_owned()]);
                members
                    .ok()
                    .flatten()
                    .is_some_and(|members| members.contain(&entry))
            };
            if has_no_shell
                && !sshd.has_internal_sftp(entry.name, is_member)
                && !files.is_valid_shell(entry.shell)
            {
                account.restrict("shell", &format!("{} refuses logins", entry.shell));
            }
        } else {
            account.refusal = Some(format!("it belongs to the system: its UID is {}", entry.uid));
        }
        accounts.push(account);
    }
    Ok(accounts)
}

/// Returns the home directory of a user of this system.
pub(super) fn system_home(username: &str) -> Option<String> {
    let text = read_text(Path::new("/etc/passwd")).ok()?;
    let mut entries = text.lines().filter_map(PasswdEntry::parse);
    let user = entries.find(|entry| entry.name == username)?;
    Some(user.home.to_owned())
}

/// Parses the lines of a file in the format of passwd(5).
fn entries<'t>(text: &'t str, file: &Path) -> Result<Vec<PasswdEntry<'t>>, String> {
    let entry = |(number, line): (usize, &'t str)| {
        PasswdEntry::parse(line).ok_or_else(|| {
            format!(
                "{}, line {number}: expected NAME:PASSWORD:UID:GID:DESCRIPTION:HOME:SHELL",
                file.display()
            )
        })
    };
    content_lines(text).map(entry).collect()
}

/// Applies the dates in the fields of shadow(5) that follow the name. They count days from 1970.
fn apply_aging(fields: &[&str], account: &mut OldAccount) {
    let days = |index: usize| fields.get(index)?.trim().parse::<u32>().ok().map(i64::from);
    let today = now_ms() / DAY_MS;
    if let Some(day) = days(6) {
        account.expire(day * DAY_MS);
    }
    let is_too_old = |changed: i64| changed == 0 || days(3).is_some_and(|max_age| changed + max_age < today);
    if account.password.is_some() && days(1).is_some_and(is_too_old) {
        account.restrict("password-age", "its password has expired");
    }
}

/// Reads the public keys of a user of this system.
fn read_keys(account: &mut OldAccount) {
    let file = Path::new(&account.home).join(".ssh/authorized_keys");
    // The user chooses what is there: a pipe would block the import, and a large file would fill its memory.
    if file
        .metadata()
        .is_ok_and(|file| !file.is_file() || file.len() > KEYS_FILE_MAX_BYTES)
    {
        account.notes.push(format!(
            "its keys are lost: {} is too large, or not a file",
            file.display()
        ));
        return;
    }
    match read_optional(&file) {
        Ok(text) => account.keys = text.unwrap_or_default(),
        Err(cause) => account.notes.push(format!("its keys are lost: {cause}")),
    }
}

/// Members of the selected groups.
struct GroupMembers {
    gids: Vec<String>,
    names: Vec<String>,
}

impl GroupMembers {
    /// Finds groups in a file in the format of group(5). Returns `None` if none is selected.
    fn read(file: &Path, groups: &[String]) -> Result<Option<Self>, String> {
        if groups.is_empty() {
            return Ok(None);
        }
        let text = read_text(file)?;
        let mut members = Self {
            gids: Vec::new(),
            names: Vec::new(),
        };
        for group in groups {
            let lines =
                content_lines(&text).map(|(_, line)| line.split(':').map(str::trim).collect::<Vec<_>>());
            let mut lines = lines.filter(|fields| fields.first() == Some(&group.as_str()));
            let missing = || format!("the group {group} does not exist in {}", file.display());
            let fields = lines.next().ok_or_else(missing)?;
            members.gids.extend(fields.get(2).map(ToString::to_string));
            let names = fields.get(3).into_iter().flat_map(|names| names.split(','));
            members.names.extend(names.map(|name| name.trim().to_owned()));
        }
        Ok(Some(members))
    }

    /// Returns true if a user is a member, also by its primary group.
    fn contain(&self, entry: &PasswdEntry<'_>) -> bool {
        self.gids.iter().any(|gid| gid == entry.gid) || self.names.iter().any(|name| name == entry.name)
    }
}
