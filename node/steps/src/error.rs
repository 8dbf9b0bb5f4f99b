//! Failures of steps.

/// Failure of a step.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct StepError {
    /// Cause and remedy, for people.
    pub text: String,
    /// True if a retry does not help.
    pub is_permanent: bool,
}

impl StepError {
    /// Creates a failure that the content or the settings cause.
    pub(crate) fn permanent(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_permanent: true,
        }
    }

    /// Creates a failure that may pass by itself, or by an act of the operator.
    pub(crate) fn temporary(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            is_permanent: false,
        }
    }

    /// Puts the failed operation and its file before the cause.
    pub(crate) fn during(self, verb: &str, name: &str) -> Self {
        Self {
            text: format!("cannot {verb} {}: {}", quote(name), self.text),
            ..self
        }
    }
}

/// Returns a name that a stranger has chosen, in quotes and short enough for a message.
pub(crate) fn quote(name: &str) -> String {
    const SHOWN_MAX_BYTES: usize = 255;
    format!("\"{}\"", filegrid_outbound::shorten(name, SHOWN_MAX_BYTES))
}
