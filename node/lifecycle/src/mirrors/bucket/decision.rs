//! Decides which side of a path wins: the file or the object. Pure.

/// Entity tag of an agreement by which a user has chosen the object.
///
/// No object has it: tags are stored without their quotes.
pub(super) const CHOSEN_ETAG: &str = "\"";

/// File, object, and their last agreement.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sides<'a> {
    /// Version of the file.
    pub file: Option<u64>,
    /// Entity tag that the file expects, if its only content is at the key of this path.
    pub evicted: Option<&'a str>,
    /// Version and entity tag of the last agreement.
    pub agreed: Option<(u64, &'a str)>,
    /// Entity tag of the object.
    pub object: Option<&'a str>,
    /// True if a program has written the agreed object again, with equal bytes.
    pub is_rewritten: bool,
    /// True if an unanswered request of the mirror explains the object, or that there is none.
    pub is_own_work: bool,
    /// Version that the object names, if this mirror has written it.
    pub own_version: Option<u64>,
    /// Time of the last restore that has returned to an earlier moment, comparable with versions.
    pub returned_at: Option<u64>,
    /// True if a missing object is damage, and no delete.
    pub repairs: bool,
}

/// Next action for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The sides are equal, or both missing.
    Agree,
    /// The object follows the file, or its delete.
    Send,
    /// The file follows the object.
    Follow,
    /// The file follows the delete of its object.
    Remove,
    /// The only content of the file is gone.
    Lost,
    /// The contents may be equal.
    ///
    /// Otherwise the mirror repairs its own work, and anything else is a conflict.
    Compare,
}

impl Sides<'_> {
    pub(super) fn decide(&self) -> Decision {
        let agreed_version = self.agreed.map(|(version, _)| version);
        let is_same_file = self.file == agreed_version;
        let is_same_object = self.object == self.agreed.map(|(_, etag)| etag) && !self.is_rewritten;
        let is_chosen = self.agreed.is_some_and(|(_, etag)| etag == CHOSEN_ETAG);
        let precedes_return = |version: Option<u64>| version.is_some() && version < self.returned_at;
        let is_restored = precedes_return(self.file);
        // The mirror has sent the object in the time that the return has left out.
        let is_undone =
            precedes_return(self.own_version) && self.own_version != agreed_version && !self.is_own_work;
        let keeps_restored = is_undone && is_restored && !is_chosen;
        match (self.file, self.evicted, self.object) {
            (None, _, None) => Decision::Agree,
            (_, Some(needed), Some(found)) if needed == found && !self.is_rewritten => Decision::Agree,
            (_, Some(_), Some(_)) => Decision::Follow,
            (_, Some(_), None) if self.repairs => Decision::Lost,
            (_, Some(_), None) => Decision::Remove,
            _ if is_same_object && is_same_file => Decision::Agree,
            _ if is_same_object => Decision::Send,
            // An edit wins over a delete, on either side.
            (Some(_), None, None) if !is_same_file || self.is_own_work || self.repairs => Decision::Send,
            (Some(_), None, None) => Decision::Remove,
            (None, None, Some(_)) if self.is_own_work => Decision::Send,
            (None, None, Some(_)) => Decision::Follow,
            (Some(_), None, Some(_)) if is_same_file && !self.is_own_work && !keeps_restored => {
                Decision::Follow
            }
            (Some(_), None, Some(_)) if is_undone && !is_restored => Decision::Send,
            (Some(_), None, Some(_)) => Decision::Compare,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Agree, Compare, Follow, Remove, Send};
    use super::*;

    #[test]
    fn the_changed_side_wins_unless_a_late_request_explains_the_change() {
        for (file, object, outside, own) in [
            (Some(1), Some("a"), Agree, Agree),
            (Some(2), Some("a"), Send, Send),
            (None, Some("a"), Send, Send),
            (Some(1), Some("b"), Follow, Compare),
            (Some(2), Some("b"), Compare, Compare),
            (None, Some("b"), Follow, Send),
            (Some(1), None, Remove, Send),
            (Some(2), None, Send, Send),
            (None, None, Agree, Agree),
        ] {
            let sides = |is_own_work| Sides {
                file,
                object,
                agreed: Some((1, "a")),
                is_own_work,
                ..Sides::default()
            };
            assert_eq!(
                [sides(false).decide(), sides(true).decide()],
                [outside, own],
                "{file:?} {object:?}"
            );
        }
    }

    #[test]
    fn a_restored_file_waits_for_a_user_and_a_new_one_replaces_an_undone_object() {
        for (file, agreed, own_version, expected) in [
            (Some(2), (2, "a"), Some(3), Compare),
            // An older file was moved over it.
            (Some(2), (2, "a"), Some(1), Compare),
            (Some(2), (2, CHOSEN_ETAG), Some(3), Follow),
            // A program has changed the object, and has kept or dropped its metadata.
            (Some(2), (2, "a"), Some(2), Follow),
            (Some(2), (2, "a"), None, Follow),
            (Some(2), (1, "a"), Some(3), Compare),
            (None, (2, "a"), Some(3), Follow),
            (Some(11), (2, "a"), Some(3), Send),
            (Some(11), (2, "a"), None, Compare),
            (Some(11), (11, "a"), Some(3), Follow),
        ] {
            let sides = Sides {
                file,
                agreed: Some(agreed),
                object: Some("b"),
                own_version,
                returned_at: Some(10),
                ..Sides::default()
            };
            assert_eq!(sides.decide(), expected, "{sides:?}");
        }
    }
}
