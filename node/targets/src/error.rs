//! Errors of storage targets, in words for people.

use std::error::Error as StdError;

/// Failure of a storage target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct TargetError {
    /// One sentence for people, without credentials.
    pub text: String,
    /// Why the request has failed.
    pub cause: ErrorCause,
    /// What has failed.
    pub scope: ErrorScope,
    /// What the target has done with the request.
    pub effect: ErrorEffect,
}

/// Reason of a [`TargetError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorCause {
    /// A fault that may pass.
    Temporary,
    /// A fault that stays until someone changes the settings, the rights or the object.
    Permanent,
    /// The target has refused the credentials, or is not the server that the settings pin.
    Login,
    /// The object is in a cold storage class, and must be restored first.
    Cold,
    /// The object is not the one that the condition of the request names.
    Changed,
    /// The store does not implement the request, or one of its header fields.
    Unsupported,
    /// Like [`Self::Unsupported`], and the response blames a setting, such as the checksum of uploads.
    UnsupportedSetting,
}

/// Reach of a [`TargetError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorScope {
    /// Only the request for one object has failed.
    Request,
    /// The whole target has failed.
    Target,
}

/// Outcome of a failed request at the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorEffect {
    /// The target may have executed the request, so a repetition may double its effect.
    Unknown,
    /// The target has not received the request, or has rejected it because of a fault.
    NotExecuted,
    /// The target has refused the request. A store may have begun the work before it did so.
    Refused,
    /// The target has refused the request, and it is known that nothing has changed.
    RefusedWithoutEffect,
}

impl TargetError {
    fn new(text: impl Into<String>, cause: ErrorCause, scope: ErrorScope) -> Self {
        Self {
            text: text.into(),
            cause,
            scope,
            effect: ErrorEffect::Unknown,
        }
    }

    /// Creates an error that may be over soon, such as a lost connection.
    pub fn temporary(text: impl Into<String>) -> Self {
        Self::new(text, ErrorCause::Temporary, ErrorScope::Target)
    }

    /// Creates an error of the settings or rights of a target.
    pub(super) fn of_target(text: impl Into<String>) -> Self {
        Self::new(text, ErrorCause::Permanent, ErrorScope::Target)
    }

    /// Creates the error of a failed login: see [`ErrorCause::Login`].
    pub(super) fn of_login(text: impl Into<String>) -> Self {
        Self::new(text, ErrorCause::Login, ErrorScope::Target)
    }

    /// Creates a permanent error of a single object.
    pub fn of_object(text: impl Into<String>) -> Self {
        Self::new(text, ErrorCause::Permanent, ErrorScope::Request)
    }

    /// Creates an error that the next attempt may not have, for a single object.
    pub fn of_request(text: impl Into<String>) -> Self {
        Self::new(text, ErrorCause::Temporary, ErrorScope::Request)
    }

    /// Creates the error of a request that the target refuses: see [`Self::is_refusal`].
    pub fn refusal(text: impl Into<String>) -> Self {
        Self {
            effect: ErrorEffect::Refused,
            ..Self::of_request(text)
        }
    }

    /// Creates the error of a failed condition.
    #[must_use]
    pub fn changed() -> Self {
        let text = "the object has changed meanwhile";
        Self::new(text, ErrorCause::Changed, ErrorScope::Request).with_no_effect(true)
    }

    /// Creates the error of an object that must be restored first.
    pub(super) fn cold() -> Self {
        let text = "the object is in a cold storage class, and must be restored first";
        Self::new(text, ErrorCause::Cold, ErrorScope::Request)
    }

    /// Creates the error for a response that has a status of success, but describes no new object.
    pub(super) fn no_result() -> Self {
        Self::of_request("the store has not reported the result of the request")
    }

    /// Creates the error for a response that cannot be parsed.
    pub(super) fn no_object_store() -> Self {
        Self::of_target("the response is not that of an object store: check the endpoint")
    }

    /// Creates the error for a request that a kind of target does not have.
    pub(super) fn unsupported() -> Self {
        Self::of_target("the target does not support the operation")
    }

    /// Sets the result of [`Self::has_no_effect`]. A refusal stays a refusal.
    #[must_use]
    pub fn with_no_effect(self, has_no_effect: bool) -> Self {
        let effect = match (self.is_refusal(), has_no_effect) {
            (false, false) => ErrorEffect::Unknown,
            (false, true) => ErrorEffect::NotExecuted,
            (true, false) => ErrorEffect::Refused,
            (true, true) => ErrorEffect::RefusedWithoutEffect,
        };
        Self { effect, ..self }
    }

    /// Returns true if a retry does not help until someone changes the settings, the rights or the object.
    #[must_use]
    pub fn is_permanent(&self) -> bool {
        match self.cause {
            ErrorCause::Permanent | ErrorCause::Login | ErrorCause::Cold | ErrorCause::UnsupportedSetting => {
                true
            }
            ErrorCause::Temporary | ErrorCause::Changed | ErrorCause::Unsupported => false,
        }
    }

    /// Returns true if the whole target has failed, not only the request for one object.
    #[must_use]
    pub fn is_target_wide(&self) -> bool {
        self.scope == ErrorScope::Target
    }

    /// Returns true if the target has refused this request, for example because of a missing right.
    ///
    /// The reason may concern one key, one kind of request or all, and may pass. Only further requests show that.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        matches!(
            self.effect,
            ErrorEffect::Refused | ErrorEffect::RefusedWithoutEffect
        )
    }

    /// Returns true if it is known that the target has not received the request, or has rejected it.
    #[must_use]
    pub fn has_no_effect(&self) -> bool {
        matches!(
            self.effect,
            ErrorEffect::NotExecuted | ErrorEffect::RefusedWithoutEffect
        )
    }

    /// Returns true if the store has rejected the request because it does not implement it.
    pub(super) fn is_rejected_as_unsupported(&self) -> bool {
        matches!(
            self.cause,
            ErrorCause::Unsupported | ErrorCause::UnsupportedSetting
        ) && self.has_no_effect()
    }

    /// Returns true if it is worth repeating the request within a second.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        !self.is_permanent() && !self.is_refusal()
    }

    /// Returns the error that is the cause of another one.
    pub(super) fn find<'e>(error: &'e (dyn StdError + 'static)) -> Option<&'e Self> {
        std::iter::successors(Some(error), |&error| error.source()).find_map(|error| error.downcast_ref())
    }
}

impl From<object_store::Error> for TargetError {
    fn from(error: object_store::Error) -> Self {
        if let Some(cause) = Self::find(&error) {
            return cause.clone();
        }
        match &error {
            object_store::Error::NotFound { .. } => Self::of_object("the object does not exist"),
            object_store::Error::AlreadyExists { .. } => Self::of_object("the object exists already"),
            object_store::Error::Precondition { .. } | object_store::Error::NotModified { .. } => {
                Self::of_object("the object has changed meanwhile")
            }
            object_store::Error::InvalidPath { .. } => Self::of_object("the target cannot store this name"),
            object_store::Error::NotSupported { .. } | object_store::Error::NotImplemented { .. } => {
                Self::unsupported()
            }
            // The texts of others may contain URLs, and these the credentials of Azure.
            _ => Self::no_object_store(),
        }
    }
}

/// Wraps an error for callers of `object_store`.
pub(super) fn into_error(
    store: &'static str,
    error: impl std::error::Error + Send + Sync + 'static,
) -> object_store::Error {
    object_store::Error::Generic {
        store,
        source: Box::new(error),
    }
}

/// Returns true if a request has failed because its object is in a cold storage class.
pub(super) fn is_cold(error: &object_store::Error) -> bool {
    TargetError::find(error).is_some_and(|error| error.cause == ErrorCause::Cold)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_keep_their_words_inside_those_of_the_store() {
        let inner = TargetError::of_target("the bucket does not exist");
        let outer = object_store::Error::Generic {
            store: "S3",
            source: Box::new(inner.clone()),
        };
        assert_eq!(TargetError::from(outer), inner);
    }
}
