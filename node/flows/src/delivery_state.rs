//! Stored progress of a delivery.

use std::collections::VecDeque;

use filegrid_targets::{Partner, PartnerError};
use serde::{Deserialize, Serialize};

use crate::failure::Interruption;
use crate::job::{FileFacts, JobId, ResultList};

/// Stored progress of a delivery.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Delivery {
    /// Hash of the address of the target.
    place: Option<JobId>,
    /// Hash of the settings by which the parcels were made.
    pub(crate) recipe: Option<JobId>,
    /// Number of results and markers; `None` before the first round.
    pub(crate) count: Option<usize>,
    /// Number of those that the partner has.
    pub(crate) done: usize,
    /// The rest of the round.
    pub(crate) parcels: VecDeque<Parcel>,
    /// True if the parcels may have got their final names.
    pub(crate) has_intent: bool,
    /// Error of the request that has followed the last intent, for the reason of an uncertain job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) intent_error: Option<String>,
    /// True if a version before 0.4.0 has seen the rename of its intent fail.
    #[serde(skip_serializing)]
    is_refused: bool,
    /// Final path of the last delivered result.
    pub(crate) last_path: String,
    /// True if a person wants the round to be repeated unless its outcome can be proved.
    pub(crate) may_repeat: bool,
    pub(crate) results: ResultList,
    /// True if a person has confirmed the only result, so that the rest needs no source.
    pub(crate) is_confirmed: bool,
    /// True if this attempt has found that the destination has vanished.
    #[serde(skip)]
    pub(crate) has_lost_destination: bool,
}

/// Progress of an upload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Stage {
    /// The server lacks at least the last byte.
    #[default]
    Partial,
    /// The server may have all bytes.
    Closing,
    /// The server has confirmed all bytes.
    Whole,
}

/// A result or a marker on its way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Parcel {
    /// Path by the template of the flow; `None` for a marker.
    pub(crate) wanted: Option<String>,
    /// Final path.
    pub(crate) path: String,
    pub(crate) temporary: Option<String>,
    pub(crate) may_replace: bool,
    pub(crate) facts: FileFacts,
    #[serde(default)]
    pub(crate) stage: Stage,
    /// Time that the server has shown for the temporary file, which a rename keeps; 0 if it is unknown.
    #[serde(default)]
    pub(crate) modified_at: i64,
}

impl Delivery {
    pub(crate) fn is_complete(&self) -> bool {
        self.count == Some(self.done)
    }

    /// Returns true if the partner may have a whole file that is not counted as delivered, under any name.
    fn may_have_arrived(&self) -> bool {
        self.has_intent || self.parcels.iter().any(|parcel| parcel.stage != Stage::Partial)
    }

    /// Returns true if the partner has a result, or may have one.
    pub(crate) fn has_begun(&self) -> bool {
        self.may_have_arrived() || self.done > 0
    }

    /// Derives the stages in a row of a version before 0.4.0, which has noted a checksum after each upload.
    pub(crate) fn upgrade(&mut self) {
        for parcel in self.parcels.iter_mut().filter(|_| self.recipe.is_none()) {
            if self.has_intent || (parcel.temporary.is_some() && parcel.facts.sha256.is_some()) {
                parcel.stage = Stage::Whole;
            }
        }
        self.has_intent &= !std::mem::take(&mut self.is_refused);
    }

    /// Notes the server of this attempt. Another one cannot show what has become of a round.
    pub(crate) fn change_place(&mut self, place: Option<JobId>) -> Result<(), Interruption> {
        if self.place != place {
            if self.may_have_arrived() {
                self.doubt("the flow has got another target during the delivery".to_owned())?;
            }
            self.place = place;
            self.parcels.clear();
        }
        Ok(())
    }

    /// Removes the temporary files of a round as far as the server allows that, and forgets the round.
    pub(crate) async fn remove_round(&mut self, partner: &dyn Partner) -> Result<(), Interruption> {
        while let Some(parcel) = self.parcels.back() {
            if let Some(path) = &parcel.temporary {
                remove_if_allowed(partner, path).await?;
            }
            self.parcels.pop_back();
        }
        Ok(())
    }

    /// Fails with an outcome that cannot be proved, unless a person has allowed to repeat the round.
    ///
    /// Then the files of the round count as parts, which the next upload may replace.
    pub(crate) fn doubt(&mut self, reason: String) -> Result<(), Interruption> {
        if !std::mem::take(&mut self.may_repeat) {
            return Err(Interruption::Uncertain(reason));
        }
        self.has_intent = false;
        self.parcels
            .iter_mut()
            .for_each(|parcel| parcel.stage = Stage::Partial);
        Ok(())
    }

    /// Counts all results as delivered, for a person who has asked the partner.
    ///
    /// The marker of a single result is still written.
    pub(crate) fn confirm(&mut self, has_markers: bool) {
        self.is_confirmed = has_markers && self.count == Some(2);
        self.advance();
        if !self.is_confirmed {
            (0..self.parcels.len()).for_each(|_| self.advance());
            self.count = Some(self.done);
        }
        self.parcels.clear();
        (self.has_intent, self.may_repeat) = (false, false);
    }

    /// Counts the first parcel as delivered.
    pub(crate) fn advance(&mut self) {
        if let Some(Parcel {
            wanted: Some(_),
            path,
            facts,
            ..
        }) = self.parcels.pop_front()
        {
            self.results.push(FileFacts {
                path: format!("/{path}"),
                ..facts
            });
            self.last_path = path;
        }
        self.done += 1;
        self.has_intent &= !self.parcels.is_empty();
    }
}

/// Removes a file. Returns false if it was missing, or if the server forbids that.
pub(crate) async fn remove_if_allowed(partner: &dyn Partner, path: &str) -> Result<bool, Interruption> {
    match partner.remove(path).await {
        Ok(()) => Ok(true),
        Err(PartnerError::Missing) => Ok(false),
        Err(error) if error.is_refusal() => Ok(false),
        // A server that is down must be asked again.
        Err(PartnerError::NotDone(error)) if !error.is_target_wide() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Stores the progress of a delivery.
pub(crate) trait DeliveryJournal {
    /// Returns when the progress is durable on all replicas.
    async fn save(&mut self, delivery: &Delivery) -> Result<(), Interruption>;
}
