//! Entry of a directory, and what it says about a person.

use filegrid_common::calendar;
use ldap3_proto::proto::LdapSearchResultEntry;
use uuid::Uuid;

use crate::limits::{DN_MAX_BYTES, TEXT_MAX_BYTES};

/// Attributes of a person besides its name.
///
/// OpenLDAP returns operational ones only if a search names them.
pub(super) const PERSON_ATTRIBUTES: &[&str] = &[
    "objectGUID",
    "objectSid",
    "primaryGroupID",
    "userAccountControl",
    "accountExpires",
    "entryUUID",
    "pwdAccountLockedTime",
    "pwdEndTime",
    "shadowExpire",
    "nsAccountLock",
];

/// Values of an attribute that are kept. A person has few names.
const VALUES_MAX_COUNT: usize = 16;
/// Flags in `userAccountControl`. Computers and trusts lack the second.
const DISABLED: i64 = 0x2;
const NORMAL_ACCOUNT: i64 = 0x200;
/// Milliseconds from 1601, where the times of Windows begin, to 1970.
const WINDOWS_EPOCH_MS: i64 = 11_644_473_600_000;
/// `pwdAccountLockedTime` of a person whom an administrator has disabled.
///
/// Other times are lockouts that end.
const LOCKED_FOR_GOOD: &str = "000001010000Z";

/// Entry with the attributes that were asked for.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) dn: String,
    attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Entry {
    /// Keeps a bounded part of a received entry.
    pub(super) fn of(mut received: LdapSearchResultEntry, wanted: &[&str]) -> Result<Self, String> {
        if received.dn.len() > DN_MAX_BYTES {
            return Err(format!(
                "the name of an entry is longer than {DN_MAX_BYTES} bytes"
            ));
        }
        let attributes = wanted.iter().filter_map(|name| {
            let mut all = received.attributes.iter_mut();
            let found = all.find(|attribute| attribute.atype.eq_ignore_ascii_case(name))?;
            let values = found.vals.drain(..).filter(|value| value.len() <= TEXT_MAX_BYTES);
            Some(((*name).to_owned(), values.take(VALUES_MAX_COUNT).collect()))
        });
        Ok(Self {
            attributes: attributes.collect(),
            dn: received.dn,
        })
    }

    fn values(&self, attribute: &str) -> &[Vec<u8>] {
        let found = self.attributes.iter().find(|(name, _)| name == attribute);
        found.map_or(&[], |(_, values)| values)
    }

    pub(super) fn texts(&self, attribute: &str) -> impl Iterator<Item = &str> + use<'_> {
        let values = self.values(attribute).iter();
        values.filter_map(|value| std::str::from_utf8(value).ok())
    }

    fn number(&self, attribute: &str) -> Option<i64> {
        self.texts(attribute).next()?.parse().ok()
    }

    /// Returns true for an entry of Active Directory.
    pub(super) fn has_guid(&self) -> bool {
        !self.values("objectGUID").is_empty()
    }

    /// Returns the UUID that survives a rename or move, as the tools of the directory print it.
    pub(super) fn subject(&self) -> Option<String> {
        let uuid = match self.values("objectGUID").first() {
            Some(bytes) => Uuid::from_slice_le(bytes).ok()?,
            None => self.texts("entryUUID").next()?.parse().ok()?,
        };
        Some(uuid.to_string())
    }

    /// Returns the SID of the primary group, such as Domain Users, whose `member` omits the person.
    pub(super) fn primary_group(&self) -> Option<String> {
        // A SID has a revision, a count, six bytes of an authority, and numbers. The last one is the person's own.
        let (head, numbers) = self.values("objectSid").first()?.split_first_chunk::<8>()?;
        let (_, domain) = numbers.as_chunks().0.split_last()?;
        let domain = domain
            .iter()
            .map(|number| format!("-{}", u32::from_le_bytes(*number)));
        let [revision, .., authority] = head;
        let group = self.number("primaryGroupID")?;
        Some(format!(
            "S-{revision}-{authority}{}-{group}",
            domain.collect::<String>()
        ))
    }

    /// Returns why the entry may not log in at a time in Unix milliseconds.
    ///
    /// A temporary lockout is no such reason.
    pub(super) fn obstacle(&self, now_ms: i64) -> Option<&'static str> {
        let flags = self.number("userAccountControl");
        if flags.is_some_and(|flags| flags & NORMAL_ACCOUNT == 0) {
            return Some("the entry is not that of a person");
        }
        let has = |attribute, value: &str| self.texts(attribute).any(|text| text.eq_ignore_ascii_case(value));
        if flags.is_some_and(|flags| flags & DISABLED != 0)
            || has("pwdAccountLockedTime", LOCKED_FOR_GOOD)
            || has("nsAccountLock", "true")
        {
            return Some("the person is disabled");
        }
        let positive = |attribute| self.number(attribute).filter(|number| *number > 0);
        let ends_ms = [
            positive("accountExpires").map(|ticks| ticks / 10_000 - WINDOWS_EPOCH_MS),
            positive("shadowExpire").map(|days| days.saturating_mul(calendar::DAY_MS)),
            self.texts("pwdEndTime").next().and_then(parse_time),
        ];
        let has_expired = ends_ms.into_iter().flatten().any(|end_ms| end_ms <= now_ms);
        has_expired.then_some("the person's account has expired")
    }

    /// Returns true for an entry of Active Directory without flags.
    ///
    /// If it is a disabled person, it would keep its keys.
    pub(super) fn hides_state(&self) -> bool {
        self.has_guid() && self.number("userAccountControl").is_none()
    }
}

/// Parses a time such as `20300131180000Z` into Unix milliseconds.
fn parse_time(text: &str) -> Option<i64> {
    let [year, month, day, hour, minute] = [0..4, 4..6, 6..8, 8..10, 10..12].map(|part| text.get(part));
    calendar::parse_rfc3339(&format!(
        "{}-{}-{}T{}:{}:00Z",
        year?, month?, day?, hour?, minute?
    ))
}

/// Returns true if a text looks like a distinguished name.
pub(crate) fn is_dn(text: &str) -> bool {
    normal_dn(text).split(',').all(|part| part.contains('='))
}

/// Returns a distinguished name (RFC 4514) in lower case, and with uniform spaces and escapes.
///
/// The result is a valid name too, by which a server finds the entry.
pub(crate) fn normal_dn(dn: &str) -> String {
    let mut normal = Vec::new();
    let mut rest = dn.trim().as_bytes();
    while let Some((&first, tail)) = rest.split_first() {
        rest = tail;
        let byte = match first {
            b',' | b'=' | b'+' => {
                normal.truncate(normal.trim_ascii_end().len());
                rest = rest.trim_ascii_start();
                normal.push(first);
                continue;
            }
            b'\\' => {
                let digits = rest.get(..2).and_then(|digits| std::str::from_utf8(digits).ok());
                let digits = digits.filter(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()));
                let number = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
                let byte = number.or(rest.first().copied()).unwrap_or(first);
                rest = rest.get(1 + usize::from(number.is_some())..).unwrap_or_default();
                byte
            }
            other => other,
        };
        if br##",=+\#";<>"##.contains(&byte) || byte.is_ascii_control() {
            normal.extend(format!("\\{byte:02x}").bytes());
        } else {
            normal.push(byte);
        }
    }
    String::from_utf8_lossy(&normal).to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(attributes: &[(&str, &[u8])]) -> Entry {
        let attributes = attributes.iter();
        Entry {
            dn: "cn=a".to_owned(),
            attributes: attributes
                .map(|(name, value)| ((*name).to_owned(), vec![value.to_vec()]))
                .collect(),
        }
    }

    #[test]
    fn spellings_of_one_name_are_equal_and_other_names_are_not() {
        let normal = normal_dn(r"CN=Müller\, Söhne,OU=Groups,DC=test");
        for same in [
            r"cn=MÜLLER\2C Söhne, ou = groups , dc=test",
            r"cn=M\C3\BCller\, söhne,ou=groups,dc=test",
        ] {
            assert_eq!(normal_dn(same), normal);
        }
        assert_eq!(normal_dn(&normal), normal);
        assert_ne!(
            normal_dn(r"cn=a\,ou=admins,dc=test"),
            normal_dn("cn=a,ou=admins,dc=test")
        );
        assert!(is_dn("DC=test") && !is_dn("Sales") && !is_dn(""));
    }

    #[test]
    fn only_lasting_states_are_obstacles() {
        let now_ms = calendar::parse_rfc3339("2030-01-01T00:00:00Z").unwrap();
        let windows = |name, value: &[u8]| {
            entry(&[
                (name, value),
                ("objectGUID", &[7; 16]),
                ("userAccountControl", b"512"),
            ])
        };
        for closed in [
            windows("userAccountControl", b"514"),
            windows("userAccountControl", b"4096"),
            windows("accountExpires", b"133000000000000000"),
            entry(&[("pwdAccountLockedTime", b"000001010000Z")]),
            entry(&[("pwdEndTime", b"20291231235900Z")]),
            entry(&[("shadowExpire", b"20000")]),
            entry(&[("nsAccountLock", b"TRUE")]),
        ] {
            assert!(closed.obstacle(now_ms).is_some(), "{closed:?}");
        }
        for open in [
            windows("userAccountControl", b"66064"),
            windows("accountExpires", b"0"),
            windows("accountExpires", b"9223372036854775807"),
            entry(&[("pwdAccountLockedTime", b"20291231235900Z")]),
            entry(&[("pwdEndTime", b"20300101000100Z")]),
            entry(&[("shadowExpire", b"-1")]),
        ] {
            assert_eq!(open.obstacle(now_ms), None, "{open:?}");
        }
    }
}
