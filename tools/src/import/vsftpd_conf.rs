//! Configuration of vsftpd: rights, rates and bans of its users.
//!
//! An import turns on `ConvertAscii` only if the other server converted in both directions. The option covers uploads
//! and downloads, and a conversion that nobody expects damages binary files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use filegrid_common::registry::Edit;
use filegrid_common::registry::{Right, Rights};

use super::passwd::system_home;
use super::{OldAccount, content_lines, is_listed, read_optional, read_text};

/// Switches that are evaluated here, or that restrict nothing while they are off.
const SWITCHES: &str = "anon_mkdir_write_enable anon_other_write_enable anon_upload_enable anon_world_readable_only \
    dirlist_enable download_enable guest_enable local_enable require_cert tcp_wrappers userlist_deny \
    userlist_enable validate_cert virtual_use_local_privs write_enable";
/// Switches that have no equivalent while they are on.
const RESTRICTING_SWITCHES: [&str; 3] = ["require_cert", "tcp_wrappers", "validate_cert"];
const RATES: &str = "anon_max_rate local_max_rate";
/// Other settings that are evaluated here.
const APPLIED: &str =
    "cmds_allowed cmds_denied guest_username local_root user_config_dir user_sub_token userlist_file";
/// Settings that do not limit access to files: those of the server, or of anonymous users.
const HARMLESS: &str = "*_timeout *_umask allow_anon_ssl allow_writeable_chroot anon_root anonymous_enable ascii_* \
    async_abor_enable background banned_email_file banner_file better_stou ca_certs_file check_shell chmod_enable \
    chown_* chroot_* connect_from_port_20 debug_ssl delay_* delete_failed_uploads deny_email_enable dh_param_file \
    dirmessage_enable dsa_* dual_log_enable ecdh_param_file email_password_file file_open_mode force_anon_* \
    force_dot_files force_local_* ftp_data_port ftp_username ftpd_banner hide_ids implicit_ssl \
    isolate* listen* lock_upload_files log_* ls_recurse_enable max_clients max_login_fails max_per_ip mdtm_write \
    message_file no_anon_password no_log_lock nopriv_user one_process_model pam_service_name passwd_chroot_enable \
    pasv_* port_* ptrace_sandbox require_ssl_reuse reverse_lookup_enable rsa_* run_as_launching_user \
    seccomp_sandbox secure_chroot_dir secure_email_list_enable session_support setproctitle_enable ssl_* \
    strict_ssl_* syslog_enable text_userdb_names tilde_user_enable trans_chunk_size use_localtime use_sendfile \
    userlist_log utf8_filesystem vsftpd_log_file xferlog_*";
/// Default of `userlist_file`, except on Red Hat.
const USER_LIST: &str = "/etc/vsftpd.user_list";

/// `vsftpd.conf` and the files that it names.
pub(super) struct VsftpdConf {
    common: VsftpdSettings,
    /// Names in `userlist_file`, if it is in use.
    listed: Option<Vec<String>>,
}

/// Settings of `vsftpd.conf`, or those for one user.
#[derive(Clone, Default)]
pub(super) struct VsftpdSettings(BTreeMap<String, String>);

impl VsftpdConf {
    pub(super) fn read(file: &Path) -> Result<Self, String> {
        let mut common = VsftpdSettings::default();
        common.add(&read_text(file)?, file)?;
        if common.0.is_empty() {
            return Err(format!(
                "{} has no settings; expected vsftpd.conf",
                file.display()
            ));
        }
        let missing = |key: &str, cause: String| format!("{cause}; it is the {key} of {}", file.display());
        if let Some(directory) = common.get("user_config_dir") {
            std::fs::read_dir(directory)
                .map_err(|error| missing("user_config_dir", format!("cannot read {directory}: {error}")))?;
        }
        let mut listed = None;
        if common.is_on("userlist_enable", false) {
            let red_hat = Some(file.with_file_name("user_list")).filter(|list| list.exists());
            let list = common.get("userlist_file").map(PathBuf::from).or(red_hat);
            let text = read_text(&list.unwrap_or_else(|| USER_LIST.into()));
            let text = text.map_err(|cause| missing("userlist_file", cause))?;
            listed = Some(content_lines(&text).map(|(_, name)| name.to_owned()).collect());
        }
        Ok(Self { common, listed })
    }

    pub(super) fn serves_system_users(&self) -> bool {
        self.common.is_on("local_enable", false) && !self.common.is_on("guest_enable", false)
    }

    /// Applies bans and restrictions to an account, and returns its settings.
    pub(super) fn apply(&self, account: &mut OldAccount) -> Result<VsftpdSettings, String> {
        let mut own = self.common.clone();
        if let Some(directory) = self.common.get("user_config_dir") {
            let file = Path::new(directory).join(&account.username);
            own.add(&read_optional(&file)?.unwrap_or_default(), &file)?;
        }
        if let Some(listed) = &self.listed
            && listed.contains(&account.username) == self.common.is_on("userlist_deny", true)
        {
            account.disable("userlist_file bans it");
        }
        if !self.common.is_on("local_enable", true) {
            account.disable("local_enable=NO bans it");
        }
        for key in own.0.keys().filter(|key| own.get(key).is_some()) {
            let is_known = [SWITCHES, RATES, APPLIED, HARMLESS]
                .iter()
                .any(|list| is_listed(list, key));
            if !is_known || RESTRICTING_SWITCHES.contains(&key.as_str()) && own.is_on(key, false) {
                account.restrict(key, "this setting of vsftpd has no equivalent");
            }
        }
        let [uploads, downloads] =
            ["ascii_upload_enable", "ascii_download_enable"].map(|key| own.is_on(key, false));
        account.convert_ascii = uploads && downloads;
        if uploads != downloads {
            let note =
                "vsftpd converted line ends in one direction only; --convert-ascii converts them in both";
            account.notes.push(note.to_owned());
        }
        Ok(own)
    }
}

impl VsftpdSettings {
    /// Adds the settings of a file, which override earlier ones. Refuses what vsftpd would refuse.
    fn add(&mut self, text: &str, file: &Path) -> Result<(), String> {
        for (number, line) in content_lines(text) {
            let fault = |expected: &str| format!("{}, line {number}: expected {expected}", file.display());
            let (key, value) = line.split_once('=').ok_or_else(|| fault("NAME=VALUE"))?;
            let (key, value) = (key.trim(), value.trim());
            if is_listed(SWITCHES, key) && parse_switch(value).is_none() {
                return Err(fault(&format!("{key}=YES or {key}=NO")));
            }
            if is_listed(RATES, key) && value.parse::<u64>().is_err() {
                return Err(fault(&format!("a number for {key}")));
            }
            self.0.insert(key.to_owned(), value.to_owned());
        }
        Ok(())
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn is_on(&self, key: &str, default: bool) -> bool {
        self.get(key).and_then(parse_switch).unwrap_or(default)
    }

    /// Returns the home directory of a user.
    pub(super) fn home(&self, username: &str) -> Option<String> {
        let home = match self.get("local_root") {
            Some(root) => root.to_owned(),
            None if self.is_on("guest_enable", false) => {
                system_home(self.get("guest_username").unwrap_or("ftp"))?
            }
            None => system_home(username)?,
        };
        Some(match self.get("user_sub_token") {
            Some(token) => home.replace(token, username),
            None => home,
        })
    }

    /// Sets the permission and the rates of an account, at most to the rights in `limit`.
    ///
    /// Users that are not local have the rights of anonymous ones.
    pub(super) fn set_rights(&self, account: &mut OldAccount, is_local: bool, limit: Rights) {
        let writes = |key| self.is_on("write_enable", false) && (is_local || self.is_on(key, false));
        let has = |right| match right {
            Right::List => {
                self.is_on("dirlist_enable", true)
                    && self.allows("CWD")
                    && (self.allows("LIST") || self.allows("NLST"))
            }
            Right::Download => self.is_on("download_enable", true) && self.allows("RETR"),
            Right::Upload => writes("anon_upload_enable") && self.allows("STOR"),
            Right::Mkdir => writes("anon_mkdir_write_enable") && self.allows("MKD"),
            Right::Overwrite => writes("anon_other_write_enable") && self.allows("STOR"),
            Right::Delete => writes("anon_other_write_enable") && self.allows("DELE") && self.allows("RMD"),
            Right::Rename => writes("anon_other_write_enable") && self.allows("RNFR") && self.allows("RNTO"),
        };
        account.set_rights(|right| limit.has(right) && has(right));
        if !is_local && has(Right::Download) && self.is_on("anon_world_readable_only", true) {
            account.restrict(
                "anon_world_readable_only",
                "it could download only files that everybody may read",
            );
        }
        let rate = self.get(if is_local {
            "local_max_rate"
        } else {
            "anon_max_rate"
        });
        if let Some(rate @ 1..) = rate.and_then(|rate| rate.parse::<u64>().ok()) {
            account.limits.upload_bytes_per_second = Edit::Set(rate);
            account.limits.download_bytes_per_second = Edit::Set(rate);
        }
    }

    /// Returns true if a command of FTP is allowed.
    fn allows(&self, command: &str) -> bool {
        let has = |list: &str| {
            list.split(',')
                .any(|name| name.trim().eq_ignore_ascii_case(command))
        };
        self.get("cmds_allowed").is_none_or(has) && !self.get("cmds_denied").is_some_and(has)
    }
}

fn parse_switch(value: &str) -> Option<bool> {
    match value.to_ascii_uppercase().as_str() {
        "YES" | "TRUE" | "1" => Some(true),
        "NO" | "FALSE" | "0" => Some(false),
        _ => None,
    }
}
