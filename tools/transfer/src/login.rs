//! Credentials of a transfer.

use serde_json::Value;

/// Body of the request that returns a token.
pub enum TransferLogin {
    /// `username` and `password` of an account.
    Account(Value),
    /// `AssociationKey`, `AccessKey` and `SecretKey` of an API user.
    User(Value),
    /// Keys of an API user that exists only during this transfer. Other nodes learn of it within a second.
    TemporaryUser(Value),
}

impl TransferLogin {
    /// Returns the route and the body of the request.
    pub(crate) fn request(&self) -> (&'static str, &Value) {
        match self {
            Self::Account(body) => ("/apiaccess/login", body),
            Self::User(body) | Self::TemporaryUser(body) => ("/apiaccess/auth", body),
        }
    }

    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self, Self::TemporaryUser(_))
    }

    /// Returns the name of the account or API user.
    pub(crate) fn name(&self) -> &str {
        let (_, body) = self.request();
        let name = body.get("username").or_else(|| body.get("AccessKey"));
        name.and_then(Value::as_str).unwrap_or_default()
    }
}
