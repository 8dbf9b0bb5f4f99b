//! Phases of a mirror: it lists its target, compares all files, and then follows the events. Pure.

/// Phase of a mirror. Only [`Phase::next`] changes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The mirror works. It reads events and copies files in each stage.
    Active(Stage),
    /// The recovery searches the target for lost files, so the stage is suspended.
    AwaitingSearch(Stage),
}

/// Work that a mirror does to find differences that no event reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It lists the target. A comparison follows.
    Listing(ListingKind, Purpose),
    /// It compares all files with the rows of their objects.
    Comparing(Depth, Purpose, Inspection),
    /// It only follows the events.
    Following(Inspection),
}

/// Conclusion that a mirror draws from a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ListingKind {
    /// Objects that the listing lacks are written again.
    Repair,
    /// Such objects stay missing, unless a conflict shows that the node's data is older than the target.
    Check,
    /// A repair after a search: recovered files have objects that the mirror does not know yet.
    Adoption,
}

/// Reason for a listing and its comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The mirror has begun them by itself.
    Routine,
    /// A user has requested them. They also find the objects of deleted files.
    Verification,
}

/// Differences that a comparison finds. Each depth includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Depth {
    /// Files and rows of objects with different versions.
    Rows,
    /// Objects that the last listing did not have.
    Listing,
    /// Objects with other content.
    Content,
}

/// State of the objects that the last listing has shown, and that the mirror did not expect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inspection {
    /// The mirror may still have to look at some.
    Open,
    /// It has looked at all of them.
    Done,
}

/// Event that may change the phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Input {
    /// The mirror is new, or the target may have other objects than its rows say.
    List,
    /// A user has requested a verification.
    Verify,
    /// Works like [`Input::List`] if only other programs can have removed objects.
    ///
    /// These programs, such as the receiver of the files, must not get them again after each start.
    Check,
    /// The recovery has to search the target.
    SearchBegan,
    /// The recovery has searched it.
    SearchEnded,
    /// A one-way mirror has listed its target.
    Listed { has_metadata: bool, has_conflicts: bool },
    /// A bucket mirror has listed its target. Its refresh handles the missing objects itself.
    Refreshed,
    /// Files may have changed unnoticed, or the periodic comparison is due.
    Compare,
    /// The comparison has reached its end.
    Compared,
    /// No unexpected object is left.
    Inspected,
}

/// Result of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transition {
    pub phase: Phase,
    /// True if the listing or the comparison of the phase starts from its beginning.
    pub starts_over: bool,
}

impl Phase {
    /// Returns the stage, also a suspended one.
    pub(super) fn stage(self) -> Stage {
        match self {
            Self::Active(stage) | Self::AwaitingSearch(stage) => stage,
        }
    }

    pub(super) fn awaits_search(self) -> bool {
        matches!(self, Self::AwaitingSearch(_))
    }

    pub(super) fn is_listing(self) -> bool {
        matches!(self.stage(), Stage::Listing(..))
    }

    pub(super) fn is_adopting(self) -> bool {
        matches!(self.stage(), Stage::Listing(ListingKind::Adoption, _))
    }

    pub(super) fn is_verification(self) -> bool {
        match self.stage() {
            Stage::Listing(_, purpose) | Stage::Comparing(_, purpose, _) => purpose == Purpose::Verification,
            Stage::Following(_) => false,
        }
    }

    /// Returns true from the start of a listing until the mirror has looked at all unexpected objects.
    pub(super) fn is_inspecting(self) -> bool {
        match self.stage() {
            Stage::Listing(..) => true,
            Stage::Comparing(.., inspection) | Stage::Following(inspection) => inspection == Inspection::Open,
        }
    }

    /// Returns the phase after an input.
    ///
    /// A listing or a comparison that starts over still does the work of the one that it interrupts.
    pub(super) fn next(self, input: Input) -> Transition {
        use {Input as I, ListingKind::*, Stage::*};
        let purpose = if input == I::Verify || self.is_verification() {
            Purpose::Verification
        } else {
            Purpose::Routine
        };
        let to = |stage, starts_over| Transition {
            phase: match (self, input) {
                (_, I::SearchBegan) => Self::AwaitingSearch(stage),
                (_, I::SearchEnded) | (Self::Active(_), _) => Self::Active(stage),
                (Self::AwaitingSearch(_), _) => Self::AwaitingSearch(stage),
            },
            starts_over,
        };
        let list = |kind| to(Listing(kind, purpose), true);
        let compare = |depth, inspection| to(Comparing(depth, purpose, inspection), true);
        let go_on = |stage| to(stage, false);
        match (self.stage(), input) {
            (_, I::SearchEnded) | (Listing(Adoption, _), I::List | I::Verify | I::Check) => list(Adoption),
            (Listing(Check, _) | Comparing(Depth::Rows, ..) | Following(_), I::Check) => list(Check),
            (_, I::List | I::Verify | I::Check) => list(Repair),

            (Listing(..), I::Refreshed) => compare(Depth::Rows, Inspection::Open),
            (
                Listing(kind, _),
                I::Listed {
                    has_metadata,
                    has_conflicts,
                },
            ) => {
                let depth = match purpose {
                    _ if kind == Check && !has_conflicts => Depth::Rows,
                    // Other targets verify checksums themselves, and their entity tags show each change.
                    Purpose::Verification if !has_metadata => Depth::Content,
                    Purpose::Verification | Purpose::Routine => Depth::Listing,
                };
                compare(depth, Inspection::Open)
            }

            (Comparing(depth, _, inspection), I::Compare) => compare(depth, inspection),
            (Following(inspection), I::Compare) => compare(Depth::Rows, inspection),
            (Comparing(.., inspection), I::Compared) => go_on(Following(inspection)),
            (Comparing(depth, ..), I::Inspected) => go_on(Comparing(depth, purpose, Inspection::Done)),
            (Following(_), I::Inspected) => go_on(Following(Inspection::Done)),

            (stage, I::SearchBegan)
            | (stage @ Listing(..), I::Compare | I::Compared | I::Inspected)
            | (stage @ (Comparing(..) | Following(_)), I::Listed { .. } | I::Refreshed)
            | (stage @ Following(_), I::Compared) => go_on(stage),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A row has a stage, and then its successors after the [`INPUTS`].
    ///
    /// `V` marks a verification, and `?` an open inspection. With `+` the stage starts over, and `.` is no change.
    const TABLE: &str = "
        repair    +repair  +repairV +repair  +adopt  +listed?  +listed?   +rows?  .          .       .
        repairV   +repairV +repairV +repairV +adoptV +listedV? +contentV? +rowsV? .          .       .
        check     +repair  +repairV +check   +adopt  +rows?    +listed?   +rows?  .          .       .
        checkV    +repairV +repairV +checkV  +adoptV +rowsV?   +contentV? +rowsV? .          .       .
        adopt     +adopt   +adoptV  +adopt   +adopt  +listed?  +listed?   +rows?  .          .       .
        adoptV    +adoptV  +adoptV  +adoptV  +adoptV +listedV? +contentV? +rowsV? .          .       .
        rows?     +repair  +repairV +check   +adopt  .         .          .       +rows?     follow? rows
        rows      +repair  +repairV +check   +adopt  .         .          .       +rows      follow  .
        rowsV?    +repairV +repairV +checkV  +adoptV .         .          .       +rowsV?    follow? rowsV
        rowsV     +repairV +repairV +checkV  +adoptV .         .          .       +rowsV     follow  .
        listed?   +repair  +repairV +repair  +adopt  .         .          .       +listed?   follow? listed
        listed    +repair  +repairV +repair  +adopt  .         .          .       +listed    follow  .
        listedV?  +repairV +repairV +repairV +adoptV .         .          .       +listedV?  follow? listedV
        listedV   +repairV +repairV +repairV +adoptV .         .          .       +listedV   follow  .
        content?  +repair  +repairV +repair  +adopt  .         .          .       +content?  follow? content
        content   +repair  +repairV +repair  +adopt  .         .          .       +content   follow  .
        contentV? +repairV +repairV +repairV +adoptV .         .          .       +contentV? follow? contentV
        contentV  +repairV +repairV +repairV +adoptV .         .          .       +contentV  follow  .
        follow?   +repair  +repairV +check   +adopt  .         .          .       +rows?     .       follow
        follow    +repair  +repairV +check   +adopt  .         .          .       +rows      .       .";

    const INPUTS: [Input; 10] = [
        Input::List,
        Input::Verify,
        Input::Check,
        Input::SearchEnded,
        Input::Listed {
            has_metadata: true,
            has_conflicts: false,
        },
        Input::Listed {
            has_metadata: false,
            has_conflicts: true,
        },
        Input::Refreshed,
        Input::Compare,
        Input::Compared,
        Input::Inspected,
    ];

    fn stage_of(cell: &str) -> Stage {
        let purpose = if cell.contains('V') {
            Purpose::Verification
        } else {
            Purpose::Routine
        };
        let inspection = if cell.contains('?') {
            Inspection::Open
        } else {
            Inspection::Done
        };
        match cell.trim_matches(['+', 'V', '?']) {
            "repair" => Stage::Listing(ListingKind::Repair, purpose),
            "check" => Stage::Listing(ListingKind::Check, purpose),
            "adopt" => Stage::Listing(ListingKind::Adoption, purpose),
            "rows" => Stage::Comparing(Depth::Rows, purpose, inspection),
            "listed" => Stage::Comparing(Depth::Listing, purpose, inspection),
            "content" => Stage::Comparing(Depth::Content, purpose, inspection),
            "follow" => Stage::Following(inspection),
            other => panic!("{other} is no stage"),
        }
    }

    fn rows() -> impl Iterator<Item = Vec<&'static str>> {
        TABLE.trim().lines().map(|row| row.split_whitespace().collect())
    }

    pub(in crate::mirrors) fn all_phases() -> impl Iterator<Item = Phase> {
        let stages = rows().map(|row| stage_of(row[0]));
        stages.flat_map(|stage| [Phase::Active(stage), Phase::AwaitingSearch(stage)])
    }

    #[test]
    fn each_input_leads_each_phase_to_its_successor() {
        for row in rows() {
            assert_eq!(row.len(), 1 + INPUTS.len());
            let stage = stage_of(row[0]);
            for (input, &cell) in INPUTS.into_iter().zip(&row[1..]) {
                let next = if cell == "." { stage } else { stage_of(cell) };
                let to = |phase| Transition {
                    phase,
                    starts_over: cell.starts_with('+'),
                };
                let active = to(Phase::Active(next));
                assert_eq!(Phase::Active(stage).next(input), active, "{stage:?} {input:?}");
                let waiting = if input == Input::SearchEnded {
                    active
                } else {
                    to(Phase::AwaitingSearch(next))
                };
                assert_eq!(
                    Phase::AwaitingSearch(stage).next(input),
                    waiting,
                    "{stage:?} {input:?}"
                );
            }
        }
    }

    #[test]
    fn a_search_suspends_each_stage() {
        for phase in all_phases() {
            let suspended = Transition {
                phase: Phase::AwaitingSearch(phase.stage()),
                starts_over: false,
            };
            assert_eq!(phase.next(Input::SearchBegan), suspended);
        }
    }
}
