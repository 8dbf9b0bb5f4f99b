//! FTP session state machine: accepts commands, returns replies or work to do. It does no I/O.

use filegrid_files::CurrentDir;
use filegrid_files::list_format::Facts;
use filegrid_tree::TreePath;

use super::command::{Epsv, FtpCommand, HashAlgorithm};
use super::reply::FtpReply;

/// Policy for TLS on control and data connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsPolicy {
    /// TLS is switched off.
    Off,
    /// The client decides.
    Optional,
    /// Logins and transfers without TLS are refused.
    Required,
}

/// Settings of the operator that decide which commands are allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Policy {
    /// Policy for TLS on control and data connections.
    pub tls: TlsPolicy,
    /// Allows active mode: PORT and EPRT.
    pub active: bool,
}

/// Progress of the login.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Login {
    Nobody,
    /// USER was received; PASS is expected.
    Named(String),
    /// PASS was accepted.
    In {
        writable: bool,
    },
}

/// State of a session that decides how commands are handled.
#[derive(Debug)]
pub struct SessionState {
    policy: Policy,
    login: Login,
    /// True if the control connection uses TLS.
    secure: bool,
    /// True once PBSZ was received, which PROT requires (RFC 4217 §9).
    has_pbsz: bool,
    /// True if data connections use TLS (PROT P).
    protected: bool,
    /// True once EPSV ALL was received: PASV, PORT and EPRT are refused.
    epsv_all: bool,
    /// Restart offset of REST, for the next transfer.
    offset: u64,
    /// Length that ALLO has announced, for the next transfer.
    announced: Option<u64>,
    /// Path of RNFR, for the next command only.
    renamed: Option<TreePath>,
    /// True for TYPE A, with which each login begins (RFC 959 §3.1.1.1).
    pub is_ascii: bool,
    /// True if the account may use FTPS but not FTP, so that its data connections need TLS too.
    pub(crate) account_needs_tls: bool,
    /// Facts that MLSD and MLST return.
    pub facts: Facts,
    /// Algorithm of HASH.
    pub hash_algorithm: HashAlgorithm,
    /// Current directory.
    pub current: CurrentDir,
}

/// Values that earlier commands have set for this one.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Offset of the first byte to transfer, set by REST.
    pub offset: u64,
    /// Length of the file after the upload, set by ALLO.
    pub announced: Option<u64>,
    /// Path that RNTO renames, set by RNFR.
    pub renamed: Option<TreePath>,
}

/// Result of [`SessionState::handle_command`].
#[derive(Debug, PartialEq, Eq)]
pub enum CommandOutcome {
    /// The reply; the command needs nothing else.
    Reply(FtpReply),
    /// The command is allowed, and needs files or connections to be executed.
    Execute(FtpCommand, Context),
}

impl SessionState {
    /// Creates the state of a new session. `secure` is true for implicit FTPS.
    #[must_use]
    pub fn new(policy: Policy, secure: bool) -> Self {
        Self {
            policy,
            login: Login::Nobody,
            secure,
            // Clients of implicit FTPS expect TLS on data connections without PBSZ and PROT.
            has_pbsz: secure,
            protected: secure,
            epsv_all: false,
            offset: 0,
            announced: None,
            renamed: None,
            is_ascii: true,
            account_needs_tls: false,
            facts: Facts::default(),
            hash_algorithm: HashAlgorithm::Sha256,
            current: CurrentDir::default(),
        }
    }

    /// Notes that the control connection now uses TLS, and resets the login.
    ///
    /// Clients that use an AUTH mechanism from before RFC 4217 send no PROT and expect TLS on data
    /// connections at once.
    pub fn set_secure(&mut self, mechanism: &str) {
        self.secure = true;
        self.login = Login::Nobody;
        if matches!(mechanism, "SSL" | "TLS-P") {
            self.has_pbsz = true;
            self.protected = true;
        }
    }

    /// Returns the path of RNFR if the previous command has set one.
    #[must_use]
    pub(crate) fn rename_source(&self) -> Option<&TreePath> {
        self.renamed.as_ref()
    }

    /// Notes a successful login. The current directory becomes the root.
    pub fn set_logged_in(&mut self, writable: bool) {
        self.login = Login::In { writable };
        self.is_ascii = true;
        self.current = CurrentDir::default();
    }

    /// Notes a failed login: the client must send USER again.
    pub(crate) fn login_failed(&mut self) {
        self.login = Login::Nobody;
    }

    /// Sets the path that the next command, RNTO, renames.
    pub fn set_rename_source(&mut self, from: TreePath) {
        self.renamed = Some(from);
    }

    /// Returns true if a client is logged in.
    #[must_use]
    pub fn is_logged_in(&self) -> bool {
        matches!(self.login, Login::In { .. })
    }

    /// Returns true if the client is logged in and may write.
    #[must_use]
    pub fn is_writable(&self) -> bool {
        matches!(self.login, Login::In { writable: true })
    }

    /// Returns the name that USER has set, until PASS is accepted or refused.
    #[must_use]
    pub(crate) fn pending_username(&self) -> Option<&str> {
        match &self.login {
            Login::Named(name) => Some(name),
            _ => None,
        }
    }

    /// Returns true if the control connection uses TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        self.secure
    }

    /// Returns true if data connections use TLS.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.protected
    }

    /// Returns the refusal of a transfer that would need TLS and does not use it.
    #[must_use]
    pub(crate) fn check_data_protection(&self, command: &FtpCommand) -> Option<FtpReply> {
        let in_the_clear =
            (self.policy.tls == TlsPolicy::Required || self.account_needs_tls) && !self.protected;
        (in_the_clear && command.transfer_verb().is_some()).then(|| {
            FtpReply::new(
                521,
                "This server transfers nothing in the clear: send PROT P first",
            )
        })
    }

    /// Checks the next command; replies to it, or returns it with its context to be executed.
    pub fn handle_command(&mut self, command: FtpCommand) -> CommandOutcome {
        let context = self.context(&command);
        match self.refusal(&command, &context).or_else(|| self.answer(&command)) {
            Some(reply) => CommandOutcome::Reply(reply),
            None => CommandOutcome::Execute(command, context),
        }
    }

    /// Takes the values that earlier commands have set for this one.
    ///
    /// The offset of REST and the length of ALLO survive only each other, commands that set up a data connection, TYPE
    /// and NOOP, and serve one transfer. The path of RNFR serves the next command only.
    fn context(&mut self, command: &FtpCommand) -> Context {
        let keeps = matches!(
            command,
            FtpCommand::Pasv
                | FtpCommand::Epsv(_)
                | FtpCommand::Active(_)
                | FtpCommand::Type(_)
                | FtpCommand::Noop
                | FtpCommand::Allo(_)
                | FtpCommand::Rest(_)
        );
        let renamed = self.renamed.take();
        if keeps {
            return Context {
                renamed,
                ..Context::default()
            };
        }
        Context {
            offset: std::mem::take(&mut self.offset),
            announced: self.announced.take(),
            renamed,
        }
    }

    /// Returns the refusal of a command that is not allowed in this state.
    fn refusal(&self, command: &FtpCommand, context: &Context) -> Option<FtpReply> {
        let reply = |code, text: &str| Some(FtpReply::new(code, text));
        let required = self.policy.tls == TlsPolicy::Required;
        if required && !self.secure && matches!(command, FtpCommand::User(_) | FtpCommand::Pass(_)) {
            return reply(
                530,
                "This server takes no login in the clear: send AUTH TLS first",
            );
        }
        if !self.is_logged_in() && needs_login(command) {
            return reply(530, "Log in with USER and PASS");
        }
        if !self.is_writable() && writes(command) && self.is_logged_in() {
            return reply(550, "This account is read-only");
        }
        if self.epsv_all && matches!(command, FtpCommand::Pasv | FtpCommand::Active(_)) {
            return reply(501, "EPSV ALL was sent: only EPSV is taken now");
        }
        if !self.policy.active && matches!(command, FtpCommand::Active(_)) {
            return reply(
                502,
                "This server opens no connections to clients: use EPSV or PASV",
            );
        }
        if let Some(barred) = self.check_data_protection(command) {
            return Some(barred);
        }
        match command {
            FtpCommand::Pass(_) if self.pending_username().is_none() => reply(503, "Send USER first"),
            FtpCommand::Host if self.is_logged_in() => reply(503, "HOST goes before the login"),
            FtpCommand::Rnto(_) if context.renamed.is_none() => reply(503, "Send RNFR first"),
            FtpCommand::Stou(_) | FtpCommand::Appe(_) if context.offset > 0 => {
                reply(554, "REST goes with RETR and STOR: APPE continues at the end")
            }
            _ => self.tls_refusal(command),
        }
    }

    fn tls_refusal(&self, command: &FtpCommand) -> Option<FtpReply> {
        let reply = |code, text: &str| Some(FtpReply::new(code, text));
        match command {
            FtpCommand::Auth(_) | FtpCommand::Pbsz | FtpCommand::Prot(_)
                if self.policy.tls == TlsPolicy::Off =>
            {
                reply(502, "TLS is switched off here")
            }
            FtpCommand::Auth(_) if self.secure => reply(503, "This connection is TLS already"),
            FtpCommand::Auth(mechanism)
                if !matches!(mechanism.as_str(), "TLS" | "TLS-C" | "SSL" | "TLS-P") =>
            {
                reply(504, "AUTH knows TLS")
            }
            FtpCommand::Pbsz | FtpCommand::Prot(_) if !self.secure => reply(503, "Send AUTH TLS first"),
            FtpCommand::Prot(_) if !self.has_pbsz => reply(503, "Send PBSZ first"),
            FtpCommand::Prot(level) => match level.as_str() {
                "P" => None,
                "C" if self.policy.tls == TlsPolicy::Required => {
                    reply(534, "This server transfers nothing in the clear")
                }
                "C" => None,
                "S" | "E" => reply(536, "TLS protects everything or nothing: PROT P or PROT C"),
                _ => reply(504, "PROT P or PROT C"),
            },
            FtpCommand::Ccc => reply(533, "The control connection stays protected"),
            _ => None,
        }
    }

    /// Replies to commands that need neither files nor connections.
    fn answer(&mut self, command: &FtpCommand) -> Option<FtpReply> {
        let reply = |code, text: &str| Some(FtpReply::new(code, text));
        match command {
            FtpCommand::User(name) => {
                self.login = Login::Named(name.clone());
                reply(331, "Send the password")
            }
            FtpCommand::Acct => reply(202, "Accounts are not used here"),
            FtpCommand::Rein => {
                self.login = Login::Nobody;
                self.current = CurrentDir::default();
                reply(220, "Log in with USER and PASS")
            }
            FtpCommand::Noop => reply(200, "OK"),
            FtpCommand::Syst => reply(215, "UNIX Type: L8"),
            FtpCommand::Feat => Some(self.features()),
            FtpCommand::Help => Some(help()),
            FtpCommand::Opts(name, value) => Some(self.options(name, value)),
            FtpCommand::Type(word) => Some(self.select_type(word)),
            FtpCommand::Mode(word) if word == "S" => reply(200, "Stream"),
            FtpCommand::Mode(_) => reply(504, "MODE S"),
            FtpCommand::Stru(word) if word == "F" => reply(200, "File"),
            FtpCommand::Stru(_) => reply(504, "STRU F"),
            FtpCommand::Allo(None) => reply(200, "Space is allocated as bytes arrive"),
            FtpCommand::Allo(announced) => {
                self.announced = *announced;
                // The reply depends on the quota.
                None
            }
            FtpCommand::Epsv(Epsv::All) => {
                self.epsv_all = true;
                reply(200, "Only EPSV is taken now")
            }
            FtpCommand::Rest(offset) => {
                self.offset = *offset;
                Some(FtpReply::new(
                    350,
                    format!("The next transfer begins at byte {offset}"),
                ))
            }
            FtpCommand::Abor => reply(226, "No transfer is under way"),
            FtpCommand::Pbsz => {
                self.has_pbsz = true;
                reply(200, "PBSZ=0")
            }
            FtpCommand::Prot(level) => {
                self.protected = level == "P";
                reply(
                    200,
                    if self.protected {
                        "Data connections are TLS"
                    } else {
                        "Data connections are plain"
                    },
                )
            }
            FtpCommand::Clnt => reply(200, "OK"),
            FtpCommand::Host => reply(220, "Every host name leads here"),
            FtpCommand::Lang(word) if word.is_empty() || word.starts_with("EN") => reply(200, "English"),
            FtpCommand::Lang(_) => reply(504, "LANG EN"),
            // The reply depends on the files.
            FtpCommand::Site(text) if chmod_path(text).is_some() || is_site_quota(text) => None,
            FtpCommand::Site(text) => Some(site(text)),
            _ => None,
        }
    }

    fn features(&self) -> FtpReply {
        let mut lines = vec!["Features:".to_owned()];
        if self.policy.tls != TlsPolicy::Off {
            lines.extend(["AUTH TLS", "PBSZ", "PROT"].map(str::to_owned));
        }
        let star = |sum: HashAlgorithm| if sum == self.hash_algorithm { "*" } else { "" };
        let (sha256, crc32) = (star(HashAlgorithm::Sha256), star(HashAlgorithm::Crc32));
        lines.extend(["AVBL", "CLNT", "EPRT", "EPSV"].map(str::to_owned));
        lines.push(format!("HASH SHA-256{sha256};CRC32{crc32}"));
        lines.extend(["HOST", "LANG EN*", "MDTM", "MFMT"].map(str::to_owned));
        lines.push(format!("MLST {}", self.facts.offered()));
        lines.extend(["REST STREAM", "SIZE", "TVFS", "UTF8", "XCRC", "XSHA256", "End"].map(str::to_owned));
        FtpReply::lines(211, lines)
    }

    fn options(&mut self, name: &str, value: &str) -> FtpReply {
        match name {
            "UTF8" | "UTF-8" => match value.trim().to_ascii_uppercase().as_str() {
                "" | "ON" | "NLST" => FtpReply::new(200, "Names are UTF-8"),
                _ => FtpReply::new(504, "Names are UTF-8 and nothing else"),
            },
            "MLST" => {
                self.facts = Facts::parse(value);
                FtpReply::new(200, format!("MLST OPTS {}", self.facts.shown()))
            }
            "HASH" => match value.trim().to_ascii_uppercase().as_str() {
                "" => FtpReply::new(200, self.hash_algorithm.name()),
                "SHA-256" => self.select_hash(HashAlgorithm::Sha256),
                "CRC32" => self.select_hash(HashAlgorithm::Crc32),
                _ => FtpReply::new(504, "HASH knows SHA-256 and CRC32"),
            },
            _ => FtpReply::new(501, "OPTS knows UTF8, MLST and HASH"),
        }
    }

    fn select_type(&mut self, word: &str) -> FtpReply {
        let (is_ascii, text) = match word.replace(' ', "").as_str() {
            "I" | "L8" => (false, "Bytes go as they are"),
            "A" | "AN" => (true, "Line ends are converted if the account has ConvertAscii"),
            _ => return FtpReply::new(504, "TYPE I or TYPE A"),
        };
        self.is_ascii = is_ascii;
        FtpReply::new(200, text)
    }

    fn select_hash(&mut self, algorithm: HashAlgorithm) -> FtpReply {
        self.hash_algorithm = algorithm;
        FtpReply::new(200, algorithm.name())
    }
}

fn help() -> FtpReply {
    let lines = [
        "Commands:",
        "USER PASS ACCT REIN QUIT AUTH PBSZ PROT CCC HOST CLNT LANG",
        "CWD CDUP PWD XCWD XCUP XPWD MKD RMD XMKD XRMD DELE RNFR RNTO",
        "PASV EPSV PORT EPRT TYPE MODE STRU ALLO REST ABOR",
        "RETR STOR STOU APPE LIST NLST MLSD MLST STAT",
        "SIZE MDTM MFMT HASH XCRC XSHA256 AVBL SITE SYST FEAT OPTS HELP NOOP",
        "End",
    ];
    FtpReply::lines(214, lines.map(str::to_owned).to_vec())
}

fn site(text: &str) -> FtpReply {
    let verb = text.split(' ').next().unwrap_or("").to_ascii_uppercase();
    match verb.as_str() {
        "HELP" => FtpReply::new(214, "SITE knows HELP and QUOTA; CHMOD and UMASK change nothing"),
        "CHMOD" | "UMASK" => FtpReply::new(200, "Files have no modes here: nothing was changed"),
        _ => FtpReply::new(504, "SITE knows HELP and QUOTA"),
    }
}

/// Returns the path in `CHMOD 644 path`, the argument of SITE.
pub(super) fn chmod_path(text: &str) -> Option<&str> {
    let mut words = text.splitn(3, ' ');
    let is_chmod = words.next()?.eq_ignore_ascii_case("CHMOD");
    words.nth(1).filter(|path| is_chmod && !path.is_empty())
}

/// Returns true for `QUOTA`, the argument of SITE.
pub(super) fn is_site_quota(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("QUOTA")
}

fn needs_login(command: &FtpCommand) -> bool {
    !matches!(
        command,
        FtpCommand::User(_)
            | FtpCommand::Pass(_)
            | FtpCommand::Acct
            | FtpCommand::Rein
            | FtpCommand::Quit
            | FtpCommand::Noop
            | FtpCommand::Syst
            | FtpCommand::Feat
            | FtpCommand::Help
            | FtpCommand::Opts(..)
            | FtpCommand::Auth(_)
            | FtpCommand::Pbsz
            | FtpCommand::Prot(_)
            | FtpCommand::Ccc
            | FtpCommand::Host
            | FtpCommand::Clnt
            | FtpCommand::Lang(_)
    )
}

fn writes(command: &FtpCommand) -> bool {
    matches!(
        command,
        FtpCommand::Stor(_)
            | FtpCommand::Stou(_)
            | FtpCommand::Appe(_)
            | FtpCommand::Mkd(_)
            | FtpCommand::Rmd(_)
            | FtpCommand::Dele(_)
            | FtpCommand::Rnfr(_)
            | FtpCommand::Rnto(_)
            | FtpCommand::Mfmt(..)
    )
}

#[cfg(test)]
mod tests;
