//! Rights of API users and their tokens.

/// A right, called scope in tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Scope {
    /// Upload files and create directories.
    FileCreate,
    /// Download files.
    FileRead,
    /// List directories.
    FileList,
    /// Move files and directories.
    FileRename,
    /// Delete files and directories.
    FileDelete,
    /// Create FTP accounts.
    AccountCreate,
    /// Read one FTP account.
    AccountGet,
    /// List FTP accounts.
    AccountList,
    /// Change FTP accounts.
    AccountUpdate,
    /// Delete FTP accounts.
    AccountDelete,
    /// Restriction to downloads of single files.
    Edge,
    /// Read the change feed.
    EventRead,
    /// Manage webhooks.
    WebhookManage,
    /// Create signed links.
    LinkCreate,
    /// Manage storage targets.
    TargetManage,
    /// Manage mirrors.
    MirrorManage,
    /// Manage retention rules.
    RetentionManage,
    /// Manage share links.
    ShareManage,
    /// Read the history.
    HistoryRead,
    /// Manage expectations.
    ExpectationManage,
    /// Manage flows.
    FlowManage,
    /// Manage OpenPGP keys.
    KeyManage,
    /// Manage API users.
    UserManage,
    /// Set the name and logo that pages show.
    BrandManage,
}

const NAMES: [(Scope, &str); 24] = [
    (Scope::FileCreate, "file.create"),
    (Scope::FileRead, "file.read"),
    (Scope::FileList, "file.list"),
    (Scope::FileRename, "file.rename"),
    (Scope::FileDelete, "file.delete"),
    (Scope::AccountCreate, "ftpaccount.create"),
    (Scope::AccountGet, "ftpaccount.get"),
    (Scope::AccountList, "ftpaccount.list"),
    (Scope::AccountUpdate, "ftpaccount.update"),
    (Scope::AccountDelete, "ftpaccount.delete"),
    (Scope::Edge, "edge"),
    (Scope::EventRead, "event.read"),
    (Scope::WebhookManage, "webhook.manage"),
    (Scope::LinkCreate, "link.create"),
    (Scope::TargetManage, "target.manage"),
    (Scope::MirrorManage, "mirror.manage"),
    (Scope::RetentionManage, "retention.manage"),
    (Scope::ShareManage, "share.manage"),
    (Scope::HistoryRead, "history.read"),
    (Scope::ExpectationManage, "expectation.manage"),
    (Scope::FlowManage, "flow.manage"),
    (Scope::KeyManage, "key.manage"),
    (Scope::UserManage, "user.manage"),
    (Scope::BrandManage, "brand.manage"),
];

const _: () = assert!(NAMES.len() <= u32::BITS as usize);

impl Scope {
    /// Returns the name that tokens contain.
    #[must_use]
    pub fn name(self) -> &'static str {
        NAMES
            .iter()
            .find(|(scope, _)| *scope == self)
            .map_or("", |(_, name)| name)
    }
}

/// A set of rights. Tokens and the registry store the names, so new rights change no existing set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Scopes(u32);

impl Scopes {
    /// Returns all rights except [`Scope::Edge`], which is a restriction.
    #[must_use]
    pub fn all() -> Self {
        NAMES
            .iter()
            .filter(|(scope, _)| *scope != Scope::Edge)
            .fold(Self(0), |all, (scope, _)| all.with(*scope))
    }

    /// Returns the rights that an account can get besides those on files.
    #[must_use]
    pub fn management() -> Self {
        let files = Self::of(super::Access::ReadWrite.file_scopes());
        Self(Self::all().0 & !files.0)
    }

    /// Returns the rights in the set.
    pub fn iter(self) -> impl Iterator<Item = Scope> {
        NAMES
            .iter()
            .map(|(scope, _)| *scope)
            .filter(move |scope| self.has(*scope))
    }

    /// Returns the union of both sets.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Parses names separated by spaces.
    ///
    /// # Errors
    ///
    /// Returns the first unknown name.
    pub fn parse(text: &str) -> Result<Self, String> {
        text.split_ascii_whitespace().try_fold(Self(0), |set, name| {
            let found = NAMES
                .iter()
                .find(|(_, known)| *known == name)
                .ok_or_else(|| name.to_owned())?;
            Ok(set.with(found.0))
        })
    }

    /// Creates a set.
    #[must_use]
    pub fn of(scopes: &[Scope]) -> Self {
        scopes.iter().fold(Self(0), |set, scope| set.with(*scope))
    }

    /// Returns the set with one more right.
    #[must_use]
    pub fn with(self, scope: Scope) -> Self {
        Self(self.0 | 1 << scope as u8)
    }

    /// Returns the intersection of both sets.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// Returns true if the set contains a right to change files.
    #[must_use]
    pub fn allow_changes(self) -> bool {
        self.has(Scope::FileCreate) || self.has(Scope::FileRename) || self.has(Scope::FileDelete)
    }

    /// Returns true if the set contains a right.
    #[must_use]
    pub fn has(self, scope: Scope) -> bool {
        self.0 & 1 << scope as u8 != 0
    }
}

impl std::fmt::Display for Scopes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names: Vec<_> = self.iter().map(Scope::name).collect();
        f.write_str(&names.join(" "))
    }
}

impl serde::Serialize for Scopes {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> serde::Deserialize<'de> for Scopes {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let names = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
        Self::parse(&names).map_err(|name| serde::de::Error::custom(format!("unknown scope {name}")))
    }
}
