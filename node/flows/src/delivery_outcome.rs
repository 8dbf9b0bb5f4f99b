//! Finds out what has become of the round of an earlier attempt.
//!
//! Only a file that the server shows proves something. A missing one may have been renamed and taken, collected under
//! its temporary name, or cleaned up, so it leaves the decision to a person.
//!
//! The price of this caution is that a kill can leave up to four uncertain jobs of a flow if the partner takes each
//! arrival at once.

use filegrid_targets::{Partner, PartnerError, PartnerFile};

use crate::content::checksums_of;
use crate::delivery::Courier;
use crate::delivery_state::{Delivery, Parcel, Stage, remove_if_allowed};
use crate::failure::Interruption;
use crate::job::FileFacts;

/// Reply of a server to the look-up of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Shown {
    File(PartnerFile),
    Missing,
    /// The server forbids look-ups.
    Unknown,
}

/// Looks a file up, at a server that may forbid that.
pub(crate) async fn look(partner: &dyn Partner, path: &str) -> Result<Shown, PartnerError> {
    match partner.stat(path).await {
        Ok(file) => Ok(Shown::File(file)),
        Err(PartnerError::Missing) => Ok(Shown::Missing),
        Err(error) if error.is_refusal() => Ok(Shown::Unknown),
        Err(error) => Err(error),
    }
}

/// Returns the reason of a job whose complete temporary file is gone.
pub(crate) fn vanished(parcel: &Parcel) -> String {
    format!(
        "the temporary file for /{} is gone, and the partner may have taken it; if the server takes or hides uploads, \
         set temporaryName to false",
        parcel.path
    )
}

/// Returns the reason of a job whose file has both its temporary and its final name.
pub(crate) fn both_names(parcel: &Parcel) -> String {
    format!("the server shows /{} and also its temporary file", parcel.path)
}

impl Courier<'_> {
    /// Leaves only parcels that are whole at the server and wait for their rename, and removes the others.
    ///
    /// Uploads nothing, and renames nothing.
    pub(crate) async fn resume(&self, state: &mut Delivery) -> Result<(), Interruption> {
        if state.has_intent {
            self.settle_intent(state).await?;
        }
        let is_outdated = state.recipe.is_some_and(|recipe| recipe != self.recipe);
        let whole = self.count_whole(state).await?;
        let mut kept = if is_outdated { 0 } else { whole };
        while let Some(parcel) = state
            .parcels
            .back()
            .filter(|_| state.parcels.len() > kept)
            .cloned()
        {
            if let Some(temporary) = &parcel.temporary
                && !remove_if_allowed(self.partner, temporary).await?
                && parcel.stage != Stage::Partial
            {
                state.doubt(format!(
                    "the server may have all of /{} as /{temporary}, which it does not delete",
                    parcel.path
                ))?;
                kept = 0;
            }
            state.parcels.pop_back();
        }
        (state.may_repeat, state.recipe) = (false, Some(self.recipe));
        Ok(())
    }

    /// Counts the parcels that have got their final names, and ends the intent.
    async fn settle_intent(&self, state: &mut Delivery) -> Result<(), Interruption> {
        // Renames are in order: a temporary file proves that none follows it, and an arrival proves those before it.
        let (mut gone, mut arrived) = (0, 0);
        let mut has_both_names = false;
        for parcel in &state.parcels {
            if let Some(temporary) = &parcel.temporary
                && matches!(look(self.partner, temporary).await?, Shown::File(_))
            {
                has_both_names = self.has_both_names(parcel).await?;
                break;
            }
            gone += 1;
            if self.has_arrived(parcel).await? {
                arrived = gone;
            }
        }
        (0..arrived).for_each(|_| state.advance());
        if let Some(parcel) = state.parcels.front().filter(|_| gone > arrived).cloned() {
            let is_own = parcel.temporary.is_none() && !parcel.may_replace && !self.partner.is_object_store();
            if state.may_repeat
                && is_own
                && matches!(look(self.partner, &parcel.path).await?, Shown::File(file) if file.size < parcel.facts.size)
            {
                // The part that has arrived would be in the way.
                remove_if_allowed(self.partner, &parcel.path).await?;
            }
            let cause = state
                .intent_error
                .as_deref()
                .unwrap_or("the node has seen no reply");
            state.doubt(format!(
                "the delivery of /{} was not confirmed, and the server does not show its outcome: {cause}",
                parcel.path
            ))?;
        } else if let Some(parcel) = state.parcels.front().filter(|_| has_both_names) {
            let reason = both_names(parcel);
            state.doubt(reason)?;
        }
        state.has_intent = false;
        Ok(())
    }

    /// Returns true if a failed rename may have copied the file, as gateways to object stores do.
    pub(crate) async fn has_both_names(&self, parcel: &Parcel) -> Result<bool, PartnerError> {
        // A file that may be replaced has existed before, unless it is as new as the temporary one.
        let since = if parcel.may_replace {
            parcel.modified_at
        } else {
            i64::MIN
        };
        if since == 0 || parcel.wanted.is_none() {
            return Ok(false);
        }
        let shown = look(self.partner, &parcel.path).await?;
        Ok(matches!(shown, Shown::File(file) if file.size == parcel.facts.size && file.modified_at >= since))
    }

    /// Returns true if the server shows a parcel under its final name.
    async fn has_arrived(&self, parcel: &Parcel) -> Result<bool, Interruption> {
        let Shown::File(file) = look(self.partner, &parcel.path).await? else {
            return Ok(false);
        };
        Ok(match parcel.modified_at {
            _ if self.partner.is_object_store() => file.job.as_ref() == Some(&self.job),
            // Another job may have written a file of equal size.
            _ if parcel.stage == Stage::Partial => false,
            0 => !parcel.may_replace && file.size == parcel.facts.size,
            time => file.modified_at == time && file.size == parcel.facts.size,
        })
    }

    /// Returns the number of parcels at the front whose temporary files are whole.
    async fn count_whole(&self, state: &mut Delivery) -> Result<usize, Interruption> {
        let (mut whole, may_repeat) = (0, state.may_repeat);
        while let Some(parcel) = state
            .parcels
            .get_mut(whole)
            .filter(|parcel| parcel.stage != Stage::Partial)
            && let Some(temporary) = parcel.temporary.clone()
        {
            match (
                look(self.partner, &temporary).await?,
                parcel.stage == Stage::Whole,
            ) {
                // The rename shows if the file is still there. After a decision it has shown the opposite.
                (Shown::Unknown, true) if !may_repeat => {}
                (Shown::File(file), true) if file.size == parcel.facts.size => {}
                (Shown::File(file), false)
                    if file.size == parcel.facts.size
                        && self.has_content(&temporary, &parcel.facts).await? =>
                {
                    (parcel.stage, parcel.modified_at) = (Stage::Whole, file.modified_at);
                }
                // Its removal shows that the partner has not taken it.
                (Shown::File(_) | Shown::Unknown, false) => break,
                (Shown::Missing, _) | (Shown::File(_) | Shown::Unknown, true) => {
                    let reason = vanished(parcel);
                    state.doubt(reason)?;
                    return Ok(0);
                }
            }
            whole += 1;
        }
        Ok(whole)
    }

    /// Returns true if a file has the expected bytes.
    ///
    /// Its size proves nothing: a write in the middle may have failed.
    async fn has_content(&self, path: &str, expected: &FileFacts) -> Result<bool, Interruption> {
        let read = async { checksums_of(self.partner.read(path).await?, expected.size).await };
        match read.await {
            Ok(sums) => Ok(sums.is_some_and(|sums| {
                FileFacts::with_checksums(String::new(), expected.size, &sums) == *expected
            })),
            Err(error) if error == PartnerError::Missing || error.is_refusal() => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}
