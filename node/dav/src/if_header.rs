//! The `If` header field: conditions on lock tokens and entity tags (RFC 4918 §10.4).

use std::collections::HashSet;

use filegrid_base::error::Error;

/// Conditions of a request. It is executed if those on at least one entry hold.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct IfHeader {
    entries: Vec<EntryConditions>,
}

/// Conditions on one entry. They hold if all conditions of at least one list do.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EntryConditions {
    /// URL of the entry; `None` for that of the request.
    pub(super) url: Option<String>,
    lists: Vec<Vec<Condition>>,
}

#[derive(Debug, PartialEq, Eq)]
struct Condition {
    is_negated: bool,
    required: RequiredState,
}

/// State that a condition requires.
#[derive(Debug, PartialEq, Eq)]
enum RequiredState {
    /// The entry is locked with this token.
    Token(String),
    /// The file has this entity tag.
    Etag(String),
}

/// State of an entry, as far as conditions concern it.
#[derive(Debug, Default)]
pub(super) struct EntryState {
    /// Tokens of the locks that apply to the entry.
    pub(super) tokens: HashSet<String>,
    /// Entity tag of a file.
    pub(super) etag: Option<String>,
}

impl IfHeader {
    /// Parses the value of the field.
    ///
    /// # Errors
    ///
    /// [`Error::BadRequest`] if it is malformed.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let mut rest = text.trim_start();
        let mut entries: Vec<EntryConditions> = Vec::new();
        while !rest.is_empty() {
            let url = take(&mut rest, '<', '>');
            let list = take_list(&mut rest)?;
            match entries.last_mut() {
                // Lists without a URL belong to the entry before them.
                Some(entry) if url.is_none() => entry.lists.push(list),
                _ => entries.push(EntryConditions {
                    url: url.map(str::to_owned),
                    lists: vec![list],
                }),
            }
        }
        if entries.is_empty() {
            return Err(malformed());
        }
        Ok(Self { entries })
    }

    /// Returns the conditions by entries. A request without any is executed.
    pub(super) fn entries(&self) -> &[EntryConditions] {
        &self.entries
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.entries.iter().flat_map(|entry| entry.lists.iter().flatten())
    }

    /// Returns all lock tokens. To name one is enough to prove that the client has it.
    pub(super) fn tokens(&self) -> impl Iterator<Item = &str> {
        self.conditions()
            .filter_map(|condition| match &condition.required {
                RequiredState::Token(token) => Some(token.as_str()),
                RequiredState::Etag(_) => None,
            })
    }
}

impl EntryConditions {
    /// Returns true if a condition concerns the entity tag.
    pub(super) fn has_etags(&self) -> bool {
        let mut conditions = self.lists.iter().flatten();
        conditions.any(|condition| matches!(condition.required, RequiredState::Etag(_)))
    }

    /// Returns true if the conditions hold for the state of the entry.
    pub(super) fn hold(&self, state: &EntryState) -> bool {
        let holds = |condition: &Condition| {
            let is_met = match &condition.required {
                RequiredState::Token(token) => state.tokens.contains(token),
                RequiredState::Etag(etag) => state.etag.as_ref() == Some(etag),
            };
            is_met != condition.is_negated
        };
        self.lists.iter().any(|list| list.iter().all(holds))
    }
}

impl Condition {
    fn take(rest: &mut &str) -> Result<Self, Error> {
        let negated = rest
            .split_at_checked(3)
            .filter(|(word, _)| word.eq_ignore_ascii_case("not"));
        if let Some((_, after)) = negated {
            *rest = after.trim_start();
        }
        let token = take(rest, '<', '>').or_else(|| take_bare_token(rest));
        let token = token.map(|token| RequiredState::Token(token.to_owned()));
        let required =
            token.or_else(|| take(rest, '[', ']').map(|etag| RequiredState::Etag(etag.to_owned())));
        Ok(Self {
            is_negated: negated.is_some(),
            required: required.ok_or_else(malformed)?,
        })
    }
}

/// Takes the conditions between two parentheses, of which there must be one at least.
fn take_list(rest: &mut &str) -> Result<Vec<Condition>, Error> {
    *rest = rest.strip_prefix('(').ok_or_else(malformed)?.trim_start();
    let mut conditions = Vec::new();
    while !rest.starts_with(')') {
        conditions.push(Condition::take(rest)?);
    }
    *rest = rest.get(1..).unwrap_or_default().trim_start();
    if conditions.is_empty() {
        return Err(malformed());
    }
    Ok(conditions)
}

/// Takes a text between two characters, and the white space after it.
fn take<'t>(rest: &mut &'t str, open: char, close: char) -> Option<&'t str> {
    let (text, after) = rest.strip_prefix(open)?.split_once(close)?;
    // No URL contains `<` (RFC 3986 §2), so the end of this one is missing. Entity tags may contain brackets.
    if open == '<' && text.contains(open) {
        return None;
    }
    *rest = after.trim_start();
    Some(text)
}

/// Takes a lock token whose brackets the client has left out.
fn take_bare_token<'t>(rest: &mut &'t str) -> Option<&'t str> {
    let (token, after) = rest.split_at_checked(rest.find([' ', '\t', '(', ')', '<', '>', '[', ']'])?)?;
    // It is a URI.
    if !token.contains(':') {
        return None;
    }
    *rest = after.trim_start();
    Some(token)
}

fn malformed() -> Error {
    Error::BadRequest("the If field is malformed".to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Evaluates a field for an entry with the token `T` and the entity tag `"E"`, and one without both.
    fn holds(text: &str) -> bool {
        let own = EntryState {
            tokens: HashSet::from(["T".to_owned()]),
            etag: Some("\"E\"".to_owned()),
        };
        let other = EntryState::default();
        let header = IfHeader::parse(text).unwrap();
        header.entries().iter().any(|entry| {
            let is_own = entry.url.as_deref() != Some("/other");
            entry.hold(if is_own { &own } else { &other })
        })
    }

    #[test]
    fn one_list_must_hold() {
        for (text, expected) in [
            ("(<T>)", true),
            ("(<T> [\"E\"])", true),
            ("(<DAV:no-lock> [\"E\"])", false),
            ("(<T>) (Not <DAV:no-lock>)", true),
            ("(<Tx>) (Not <DAV:no-lock>)", true),
            ("(<T> [\"F\"]) (Not <DAV:no-lock> [\"F\"])", false),
            ("(not<T>)", false),
            ("</own> (<T>) </other> (<T>)", true),
            ("</other> (<T>) (Not <T>)", true),
            ("</other> (<T>)", false),
        ] {
            assert_eq!(holds(text), expected, "{text}");
        }
        assert!(IfHeader::default().entries().is_empty());
    }

    #[test]
    fn all_tokens_count_as_submitted() {
        let header = IfHeader::parse("</a> (<T> [\"E\"]) </b> (Not <U> Not [\"F\"])").unwrap();
        assert_eq!(header.tokens().collect::<Vec<_>>(), ["T", "U"]);
    }

    #[test]
    fn conditions_on_entity_tags_are_found() {
        for (text, expected) in [
            ("(<T> [\"E\"])", true),
            ("(<T> Not [\"E\"])", true),
            ("(<T>)", false),
        ] {
            assert_eq!(
                IfHeader::parse(text).unwrap().entries()[0].has_etags(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn the_state_of_an_entry_is_needed_once() {
        let header = IfHeader::parse("(<T>) (<U>) </a> (<T>) (<U>) (<V>)").unwrap();
        let urls: Vec<_> = header
            .entries()
            .iter()
            .map(|entry| entry.url.as_deref())
            .collect();
        assert_eq!(urls, [None, Some("/a")]);
    }

    #[test]
    fn malformed_fields_are_refused() {
        for text in [
            "",
            "()",
            "(<T>",
            "<T>",
            "(T)",
            "(<T>) x",
            "(Not)",
            "(<T) (<U>)",
            "</a (<T>)",
            "</a>",
        ] {
            assert!(IfHeader::parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_text_upsets_the_parser(text in "[()<>\\[\\]\"NotT é]{0,30}") {
            let _ = IfHeader::parse(&text);
        }
    }
}
