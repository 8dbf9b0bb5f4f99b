//! Decides what makes the object of a path equal to its file. Pure.

use crate::mirrors::missing_files::Doubt;
use crate::mirrors::settings::MirrorMode;

/// State of a path in the tree and at the target.
#[derive(Debug, Clone, Copy)]
pub(super) struct PathState {
    /// Version of the file that the target must have; `None` if it must have no object.
    pub file: Option<u64>,
    /// Version of the file that the object contains; `None` if the mirror knows no object.
    pub object: Option<u64>,
    /// Uncertainty about the object.
    pub doubt: Doubt,
    /// True if the object is in a conflict that a user has to decide.
    pub is_held: bool,
    /// Effect of deletes.
    pub mode: MirrorMode,
}

/// Next step for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Nothing: file and object are equal, or the object stays as it is.
    Nothing,
    /// Look at the object.
    Inspect,
    /// Upload the file, or copy it at the target.
    Store,
    /// Delete the object.
    Delete,
}

impl PathState {
    /// Returns the next step.
    pub(super) fn next_step(&self) -> NextStep {
        match (self.file, self.object, self.doubt) {
            (_, _, Doubt::Version | Doubt::Content) => NextStep::Inspect,
            _ if self.is_held => NextStep::Nothing,
            (file, object, Doubt::Nothing) if file == object => NextStep::Nothing,
            // A request without a reply may have replaced or deleted the object, before the file came back.
            (Some(file), Some(object), Doubt::Existence) if file == object => NextStep::Inspect,
            (Some(_), ..) => NextStep::Store,
            // The object stays, so its row must be right if an earlier version of the file comes back.
            (None, Some(_), Doubt::Existence) if self.mode == MirrorMode::Copy => NextStep::Inspect,
            (None, ..) if self.mode == MirrorMode::Copy => NextStep::Nothing,
            (None, ..) => NextStep::Delete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: PathState = PathState {
        file: Some(2),
        object: None,
        doubt: Doubt::Nothing,
        is_held: false,
        mode: MirrorMode::Mirror,
    };

    #[test]
    fn objects_follow_their_files() {
        let step = |file, object, doubt| {
            let state = PathState {
                file,
                object,
                doubt,
                ..STATE
            };
            state.next_step()
        };
        for (file, object, doubt, expected) in [
            (Some(2), Some(2), Doubt::Nothing, NextStep::Nothing),
            (Some(2), Some(2), Doubt::Existence, NextStep::Inspect),
            (Some(2), Some(2), Doubt::Content, NextStep::Inspect),
            (Some(2), Some(1), Doubt::Nothing, NextStep::Store),
            (Some(2), None, Doubt::Nothing, NextStep::Store),
            (Some(2), None, Doubt::Existence, NextStep::Store),
            (Some(2), None, Doubt::Version, NextStep::Inspect),
            (None, Some(1), Doubt::Nothing, NextStep::Delete),
            (None, None, Doubt::Existence, NextStep::Delete),
            (None, None, Doubt::Version, NextStep::Inspect),
            (None, None, Doubt::Nothing, NextStep::Nothing),
        ] {
            assert_eq!(
                step(file, object, doubt),
                expected,
                "{file:?} {object:?} {doubt:?}"
            );
        }
    }

    #[test]
    fn a_copy_keeps_the_objects_of_deleted_files() {
        let state = PathState {
            file: None,
            object: Some(1),
            mode: MirrorMode::Copy,
            ..STATE
        };
        assert_eq!(state.next_step(), NextStep::Nothing);
        let unanswered = PathState {
            doubt: Doubt::Existence,
            ..state
        };
        assert_eq!(unanswered.next_step(), NextStep::Inspect);
        let state = PathState {
            file: Some(2),
            ..state
        };
        assert_eq!(state.next_step(), NextStep::Store);
    }

    #[test]
    fn objects_in_a_conflict_stay_as_they_are() {
        for file in [None, Some(1), Some(2)] {
            for doubt in [Doubt::Nothing, Doubt::Existence, Doubt::Version, Doubt::Content] {
                let state = PathState {
                    file,
                    object: Some(2),
                    doubt,
                    is_held: true,
                    ..STATE
                };
                let step = state.next_step();
                assert!(matches!(step, NextStep::Nothing | NextStep::Inspect), "{state:?}");
            }
        }
    }
}
