//! Finds out which conditions a store honours, by requests for two small objects.

use object_store::path::Path;
use object_store::{Attributes, PutMode, PutPayload, UpdateVersion};
use serde::Serialize;
use uuid::Uuid;

use super::conditional::{Change, ConditionalStore};
use crate::{ErrorCause, INTERNAL_DIRECTORY, TargetError};

/// Content of the objects.
const CONTENT: &str = "filegrid writes this object to try conditional requests, and deletes it.\n";

/// Reaction of a store to the conditions of one kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// It executes the request only if the condition holds.
    Honoured,
    /// It has ignored a condition, or was not tried.
    Unproven,
    /// Requests must have no condition.
    Refused,
}

/// Reactions of a store to all conditions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Supports {
    pub writes: Support,
    pub copies: Support,
    pub deletes: Support,
}

/// Kinds of requests that a store executes only if their condition holds.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct HonouredConditions {
    /// Uploads in one request.
    pub writes: bool,
    /// Copies, with a condition on their destination.
    pub copies: bool,
    /// Deletes.
    pub deletes: bool,
}

/// Returns the keys of the original and of the copy.
fn keys_of(probe: Uuid) -> [Path; 2] {
    [1, 2].map(|number| format!("{INTERNAL_DIRECTORY}/staging/probe-{}-{number}", probe.simple()).into())
}

/// Returns a condition that no object meets.
fn false_condition() -> PutMode {
    PutMode::Update(UpdateVersion {
        e_tag: Some(format!("\"{:032}\"", 1)),
        version: Some("1".to_owned()),
    })
}

impl ConditionalStore {
    /// Tries all conditions, and adapts the further requests to the result.
    pub(crate) async fn try_conditions(&self) -> Result<HonouredConditions, TargetError> {
        let mut probe = self.last_probe.lock().await;
        // Otherwise credentials that cannot delete would leave further objects each time.
        self.remove_probe(*probe).await?;
        *probe = Uuid::new_v4();
        let tried = self.try_all(&keys_of(*probe)).await;
        let removed = self.remove_probe(*probe).await;
        let supports = tried?;
        *self.supports.lock() = supports;
        removed.map(|()| HonouredConditions {
            writes: supports.writes == Support::Honoured,
            copies: supports.copies == Support::Honoured,
            deletes: supports.deletes == Support::Honoured,
        })
    }

    async fn remove_probe(&self, probe: Uuid) -> Result<(), TargetError> {
        for key in keys_of(probe) {
            self.send(&key, Change::Delete, &PutMode::Overwrite).await?;
        }
        Ok(())
    }

    async fn try_all(&self, [key, copy]: &[Path; 2]) -> Result<Supports, TargetError> {
        let (content, attributes) = (
            PutPayload::from(CONTENT),
            self.retrying.stored_attributes(&Attributes::new())?,
        );
        let put = Change::Put(&content, &attributes);
        let (writes, object) = match self.try_change(key, put, None).await? {
            (support, Some(object)) => (support, object),
            (support, None) => (support, self.send(key, put, &PutMode::Overwrite).await?),
        };
        let (copies, _) = self
            .try_change(copy, Change::Copy(key, &object, &attributes), None)
            .await?;
        let (deletes, _) = self.try_change(key, Change::Delete, Some(object)).await?;
        Ok(Supports {
            writes,
            copies,
            deletes,
        })
    }

    /// Sends a change with true and false conditions. Also returns the object that the key has afterwards.
    async fn try_change(
        &self,
        key: &Path,
        change: Change<'_>,
        mut object: Option<UpdateVersion>,
    ) -> Result<(Support, Option<UpdateVersion>), TargetError> {
        if !self.sends_conditions {
            return Ok((Support::Refused, object));
        }
        // `None` stands for the true condition. A store that compares entity tags wrongly refuses it too.
        let conditions = match object {
            None => vec![None, Some(PutMode::Create), Some(false_condition()), None],
            Some(_) => vec![Some(false_condition()), None],
        };
        let mut support = Support::Honoured;
        for condition in conditions {
            let is_false = condition.is_some();
            let mode = condition.unwrap_or_else(|| object.clone().map_or(PutMode::Create, PutMode::Update));
            match self.send(key, change, &mode).await {
                Ok(written) if is_false => (support, object) = (Support::Unproven, Some(written)),
                Ok(written) => object = Some(written),
                Err(error) if error.cause == ErrorCause::Changed && is_false => {}
                Err(error) if error.cause == ErrorCause::Changed || error.is_refusal() => {
                    return Ok((Support::Refused, object));
                }
                Err(error) => return Err(error),
            }
        }
        Ok((support, object))
    }
}
