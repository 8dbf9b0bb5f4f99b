//! Errors of storage targets, in words for people.

use std::error::Error as StdError;

/// Failure of a storage target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct TargetError {
    /// One sentence for people, without credentials.
    pub text: String,
    /// True if a retry does not help until someone changes the settings, the rights or the object.
    pub is_permanent: bool,
    /// True if the whole target has failed, not only the request for one object.
    pub is_target_wide: bool,
    /// True if the object is in a cold storage class, and must be restored first.
    pub is_cold: bool,
    /// True if the target has refused this request, for example because of a missing right.
    ///
    /// The reason may concern one key, one kind of request or all, and may pass. Only further requests show that.
    pub is_refusal: bool,
    /// True if the target has refused the credentials, or is not the server that the settings pin.
    pub is_login: bool,
    /// True if it is known that the target has not received the request, or has rejected it.
    pub has_no_effect: bool,
    /// True if the object is not the one that the condition of the request names.
    pub is_changed: bool,
    /// True if the store does not implement the request, or one of its header fields.
    pub is_unsupported: bool,
}

impl TargetError {
    /// Creates an error that may be over soon, such as a lost connection.
    pub fn temporary(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_permanent: false,
            is_target_wide: true,
            is_cold: false,
            is_refusal: false,
            is_login: false,
            has_no_effect: false,
            is_changed: false,
            is_unsupported: false,
        }
    }

    /// Creates an error of the settings or rights of a target.
    pub(super) fn of_target(text: impl Into<String>) -> Self {
        Self {
            is_permanent: true,
            ..Self::temporary(text)
        }
    }

    /// Creates the error of a failed login: see [`Self::is_login`].
    pub(super) fn of_login(text: impl Into<String>) -> Self {
        Self {
            is_login: true,
            ..Self::of_target(text)
        }
    }

    /// Creates an error of a single object.
    pub(super) fn of_object(text: impl Into<String>) -> Self {
        Self {
            is_permanent: true,
            is_target_wide: false,
            ..Self::temporary(text)
        }
    }

    /// Creates an error that the next attempt may not have, for a single object.
    pub fn of_request(text: impl Into<String>) -> Self {
        Self {
            is_target_wide: false,
            ..Self::temporary(text)
        }
    }

    /// Creates the error of a request that the target refuses: see [`Self::is_refusal`].
    pub fn refusal(text: impl Into<String>) -> Self {
        Self {
            is_refusal: true,
            ..Self::of_request(text)
        }
    }

    /// Creates the error of a failed condition.
    #[must_use]
    pub fn changed() -> Self {
        Self {
            is_changed: true,
            has_no_effect: true,
            ..Self::of_request("the object has changed meanwhile")
        }
    }

    /// Creates the error of an object that must be restored first.
    pub(super) fn cold() -> Self {
        Self {
            is_cold: true,
            ..Self::of_object("the object is in a cold storage class, and must be restored first")
        }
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

    /// Returns true if it is worth repeating the request within a second.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        !self.is_permanent && !self.is_refusal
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
    TargetError::find(error).is_some_and(|error| error.is_cold)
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
