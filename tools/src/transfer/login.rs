//! Credentials of a transfer.

use std::path::Path;

use filegrid_common::config_loader::variables;
use serde_json::{Value, json};

use crate::settings;

/// Request that returns a token.
pub(crate) struct Login {
    pub(super) route: &'static str,
    pub(super) body: Value,
    /// True for an API user that exists only during this transfer. Other nodes learn of it within a second.
    pub(super) is_temporary: bool,
}

impl Login {
    /// Returns the login of the configured account, or else of the configured API user.
    pub(super) fn of_settings(config: Option<&Path>) -> Result<Self, String> {
        let (route, body) = match settings::load_account(config, variables())? {
            Some(account) => ("/apiaccess/login", account),
            None => {
                let advice = |cause| format!("{cause}; or set FILEGRIDCTL_USERNAME and FILEGRIDCTL_PASSWORD");
                (
                    "/apiaccess/auth",
                    settings::load_user_keys(config, variables()).map_err(advice)?,
                )
            }
        };
        Ok(Self {
            route,
            body,
            is_temporary: false,
        })
    }

    /// Returns the login of an API user that the operator's API has just created.
    pub(crate) fn of_temporary_user(user: &Value) -> Self {
        let body = json!({
            "AssociationKey": user["associationKey"], "AccessKey": user["accessKey"], "SecretKey": user["secretKey"],
        });
        Self {
            route: "/apiaccess/auth",
            body,
            is_temporary: true,
        }
    }

    /// Returns the name of the account or API user.
    pub(super) fn name(&self) -> &str {
        let name = self.body.get("username").or_else(|| self.body.get("AccessKey"));
        name.and_then(Value::as_str).unwrap_or_default()
    }
}
