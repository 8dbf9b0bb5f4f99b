//! Finds people and their groups on one server.
//!
//! Names are sent as values, so no text of a client becomes a filter.

use std::collections::BTreeMap;
use std::sync::Arc;

use filegrid_base::clock;
use filegrid_outbound::Connector;
use ldap3_proto::proto::{LdapFilter, LdapResultCode};

use super::Directory;
use super::connection::{Connection, Found, Search, describe};
use super::entry::{Entry, PERSON_ATTRIBUTES, normal_dn};
use crate::Person;
use crate::limits::{FILTER_VALUES_MAX_COUNT, GROUPS_MAX_COUNT};

/// Attributes with the login name in Active Directory and in other directories.
const USUAL_NAME_ATTRIBUTES: [&str; 2] = ["sAMAccountName", "uid"];
/// Entries that a search for a name may return. The server also finds similar names.
const NAMESAKES_MAX_COUNT: usize = 8;

/// Connection on which the directory's own account is logged in.
pub(super) struct Session {
    directory: Arc<Directory>,
    connection: Connection,
}

/// Person in the directory.
pub(super) struct Member {
    pub(super) dn: String,
    pub(super) person: Person,
    /// Groups as the directory spells them.
    pub(super) groups: Vec<String>,
}

/// Reason why a search has found no [`Member`].
pub(super) enum Absence {
    /// The person does not exist, or may not log in.
    Left(&'static str),
    /// The directory does not tell. That closes no account.
    Unclear(String),
}

/// Outcome of the password of a person.
pub(super) enum Verdict {
    Right,
    /// Right, but the directory demands a new one.
    Outdated,
    /// Wrong, or the person is locked out, with the server's text.
    Wrong(String),
}

fn any_of(attribute: &str, values: &[String]) -> LdapFilter {
    let equal = |value: &String| LdapFilter::Equality(attribute.to_owned(), value.clone());
    LdapFilter::Or(values.iter().map(equal).collect())
}

impl Absence {
    pub(super) fn into_reason(self) -> String {
        match self {
            Self::Left(reason) => reason.to_owned(),
            Self::Unclear(reason) => reason,
        }
    }
}

impl Directory {
    fn name_attributes(&self) -> Vec<&str> {
        let chosen = self.settings.name_attribute.as_deref();
        chosen.map_or(USUAL_NAME_ATTRIBUTES.to_vec(), |name| vec![name])
    }

    /// Returns the login names in the first of those attributes that an entry has.
    fn names_of<'e>(&self, entry: &'e Entry) -> Vec<&'e str> {
        let lists = self.name_attributes().into_iter();
        let mut lists = lists.map(|attribute| entry.texts(attribute).collect::<Vec<_>>());
        lists.find(|names| !names.is_empty()).unwrap_or_default()
    }
}

impl Session {
    pub(super) async fn open(
        connector: &Connector,
        directory: &Arc<Directory>,
        url: &str,
    ) -> Result<Self, String> {
        let mut connection = Connection::open(connector, url).await?;
        if let Some(dn) = &directory.settings.bind_dn {
            let password = directory.bind_password.as_deref().filter(|text| !text.is_empty());
            let password =
                password.ok_or("bindPassword is missing; a new URL removes it, so send it again")?;
            let result = connection.bind(dn, password).await?;
            if result.code != LdapResultCode::Success {
                return Err(format!(
                    "the server refuses bindDn or bindPassword: {}",
                    describe(&result)
                ));
            }
        }
        Ok(Self {
            directory: Arc::clone(directory),
            connection,
        })
    }

    /// Searches below the base. Also returns true if the entries are all that match.
    async fn search(
        &mut self,
        filter: LdapFilter,
        attributes: &[&str],
        max_count: usize,
    ) -> Result<(Vec<Entry>, bool), String> {
        let search = Search {
            base: &self.directory.settings.base_dn,
            filter: Some(filter),
            attributes,
            max_count,
        };
        match self.connection.search(search).await? {
            Found::All(entries) => Ok((entries, true)),
            Found::Some(entries) => Ok((entries, false)),
            Found::NoBase => Err("baseDn does not exist, or bindDn may not read it".to_owned()),
        }
    }

    /// Returns an entry; `None` if it does not exist.
    async fn read(&mut self, base: &str, attributes: &[&str]) -> Result<Option<Entry>, String> {
        let search = Search {
            base,
            filter: None,
            attributes,
            max_count: 1,
        };
        Ok(match self.connection.search(search).await? {
            Found::All(mut entries) | Found::Some(mut entries) => entries.pop(),
            Found::NoBase => None,
        })
    }

    /// Returns some entry with a login name.
    ///
    /// # Errors
    ///
    /// If there is none: the directory has then not lost all its people, but hides them.
    pub(super) async fn find_anybody(&mut self) -> Result<Entry, String> {
        let directory = Arc::clone(&self.directory);
        let names = directory.name_attributes();
        let filter = names.iter().map(|name| LdapFilter::Present((*name).to_owned()));
        let (mut entries, _) = self
            .search(LdapFilter::Or(filter.collect()), PERSON_ATTRIBUTES, 1)
            .await?;
        entries.pop().ok_or_else(|| {
            format!(
                "no entry below baseDn has the attribute {}; check baseDn, nameAttribute and the rights of bindDn",
                names.join(" or ")
            )
        })
    }

    /// Returns a fault if a rule names a group that does not exist, or that no search below the base finds.
    pub(super) async fn find_missing_group(&mut self) -> Result<Option<String>, String> {
        let directory = Arc::clone(&self.directory);
        let below = format!(",{}", normal_dn(&directory.settings.base_dn));
        for rule in directory.settings.rules.iter().filter(|rule| rule.group != "*") {
            if !rule.group.ends_with(&below) || self.read(&rule.group, &[]).await?.is_none() {
                return Ok(Some(format!(
                    "the group {} of a rule does not exist below baseDn",
                    rule.group
                )));
            }
        }
        Ok(None)
    }

    /// Finds the one person whose name differs at most in case.
    pub(super) async fn find_named(&mut self, name: &str) -> Result<Result<Member, Absence>, String> {
        let directory = Arc::clone(&self.directory);
        let names = directory.name_attributes();
        let equal = |attribute: &&str| LdapFilter::Equality((*attribute).to_owned(), name.to_owned());
        let filter = LdapFilter::Or(names.iter().map(equal).collect());
        let attributes = [PERSON_ATTRIBUTES, &names].concat();
        let (entries, is_all) = self.search(filter, &attributes, NAMESAKES_MAX_COUNT).await?;
        // Servers also ignore spaces and the width of letters, and each such spelling would escape the login throttle.
        let lower = name.to_lowercase();
        let mut matching = Vec::new();
        for entry in &entries {
            let own = directory
                .names_of(entry)
                .into_iter()
                .find(|own| own.to_lowercase() == lower);
            matching.extend(own.map(|own| (entry, own)));
        }
        match matching.as_slice() {
            [] if is_all => Ok(Err(Absence::Left("the directory has no person with this name"))),
            [(entry, own)] if is_all => self.describe(entry, own).await,
            _ => Ok(Err(Absence::Unclear("several entries have this name".to_owned()))),
        }
    }

    /// Finds the person with a subject. `has_guids` is true for Active Directory.
    pub(super) async fn find_subject(
        &mut self,
        subject: &str,
        has_guids: bool,
    ) -> Result<Result<Member, Absence>, String> {
        let directory = Arc::clone(&self.directory);
        let attributes = [PERSON_ATTRIBUTES, &directory.name_attributes()].concat();
        let entry = if uuid::Uuid::try_parse(subject).is_err() {
            None
        } else if has_guids {
            // A filter cannot contain the binary GUID. This base also finds people who were moved out of `baseDn`.
            let below = format!(",{}", normal_dn(&self.directory.settings.base_dn));
            let entry = self.read(&format!("<GUID={subject}>"), &attributes).await?;
            entry.filter(|entry| normal_dn(&entry.dn).ends_with(&below))
        } else {
            let filter = LdapFilter::Equality("entryUUID".to_owned(), subject.to_owned());
            self.search(filter, &attributes, 1).await?.0.pop()
        };
        let Some(entry) = entry else {
            return Ok(Err(Absence::Left("the person was deleted")));
        };
        let name = directory.names_of(&entry).first().copied().unwrap_or_default();
        self.describe(&entry, name).await
    }

    async fn describe(&mut self, entry: &Entry, name: &str) -> Result<Result<Member, Absence>, String> {
        let unclear = |reason: &str| Ok(Err(Absence::Unclear(reason.to_owned())));
        if entry.hides_state() {
            return unclear("the entry is no person, or bindDn may not read its userAccountControl");
        }
        if let Some(reason) = entry.obstacle(clock::now_ms()) {
            return Ok(Err(Absence::Left(reason)));
        }
        let Some(subject) = entry.subject() else {
            return unclear("the entry has neither objectGUID nor entryUUID, or bindDn may not read them");
        };
        let Some(groups) = self.find_groups(entry).await? else {
            return unclear("the person has more groups than the node or the server lists");
        };
        let person = Person {
            subject,
            name: name.to_owned(),
            full_name: name.to_owned(),
            groups: groups.keys().cloned().collect(),
            authenticated_s: None,
        };
        Ok(Ok(Member {
            dn: entry.dn.clone(),
            person,
            groups: groups.into_values().collect(),
        }))
    }

    /// Returns the direct and nested groups of an entry by their normal names; `None` for too many.
    ///
    /// `memberOf` would be one request, but it omits nested groups, and OpenLDAP has it only with an overlay.
    async fn find_groups(&mut self, entry: &Entry) -> Result<Option<BTreeMap<String, String>>, String> {
        let mut filters = vec![any_of("member", std::slice::from_ref(&entry.dn))];
        filters.extend(entry.primary_group().map(|sid| any_of("objectSid", &[sid])));
        let mut filter = LdapFilter::Or(filters);
        let mut groups = BTreeMap::new();
        let mut unsearched = Vec::new();
        loop {
            let (found, is_all) = self.search(filter, &[], GROUPS_MAX_COUNT).await?;
            for group in found {
                // Groups may contain each other.
                if groups.insert(normal_dn(&group.dn), group.dn.clone()).is_none() {
                    unsearched.push(group.dn);
                }
            }
            if !is_all || groups.len() > GROUPS_MAX_COUNT {
                return Ok(None);
            }
            if unsearched.is_empty() {
                return Ok(Some(groups));
            }
            let next = unsearched.split_off(unsearched.len().saturating_sub(FILTER_VALUES_MAX_COUNT));
            filter = any_of("member", &next);
        }
    }

    /// Checks the password of a person, which ends the login of the directory's own account.
    pub(super) async fn check_password(mut self, member: &Member, password: &str) -> Result<Verdict, String> {
        let result = self.connection.bind(&member.dn, password).await?;
        // Active Directory sends these sub-codes only for the right password.
        let is_outdated = ["data 532", "data 773"]
            .iter()
            .any(|code| result.message.contains(code));
        match result.code {
            LdapResultCode::Success => Ok(Verdict::Right),
            LdapResultCode::InvalidCredentials if is_outdated => Ok(Verdict::Outdated),
            LdapResultCode::Busy
            | LdapResultCode::Unavailable
            | LdapResultCode::Other
            | LdapResultCode::OperationsError => Err(format!(
                "the server cannot check passwords: {}",
                describe(&result)
            )),
            _ => Ok(Verdict::Wrong(describe(&result))),
        }
    }
}
