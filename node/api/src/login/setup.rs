//! `POST /apiaccess/setup`: creates the first administrator, by the address of the first start.
//!
//! Nothing stores the token of that address. It is sealed, and works only while no account of the association has
//! scopes, and none was ever changed or deleted. So it works once.

use filegrid_auth::{RegistryWriter, Scopes};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{AssociationChange, Author, Registry, RegistryCommand};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::require_tls;
use crate::Api;
use crate::accounts::invitations::own_password_length;
use crate::accounts::request::{AccountRequest, check_length, create};
use crate::limits::{LOGIN_BODY_MAX_BYTES, SETUP_LIFETIME_MS};
use crate::request::body;
use crate::response::to_json;

/// Context with which tokens are sealed.
const CONTEXT: &str = "setup";

/// Content of a token: the association, and the end in Unix milliseconds.
#[derive(Serialize, Deserialize)]
struct Setup(AssociationId, i64);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct SetupRequest {
    #[serde(default, deserialize_with = "body::flag")]
    keep_replaced: Option<bool>,
    token: String,
    username: String,
    password: String,
}

/// Returns the token with which a browser creates the first administrator of an association.
///
/// # Errors
///
/// If the secrets key cannot be used.
pub fn setup_token(registrar: &RegistryWriter, association: AssociationId) -> Result<String, Error> {
    let setup = Setup(association, clock::now_ms() + SETUP_LIFETIME_MS);
    registrar.secrets().seal(CONTEXT, &to_json(&setup)?)
}

fn needs_administrator(registry: &Registry, association: AssociationId) -> bool {
    registry.association_state(association).is_some_and(|state| {
        let has_all_accounts = state.accounts().len() as u64 + 1 >= state.association().next_account;
        has_all_accounts
            && state
                .accounts()
                .all(|account| account.logins.scopes == Scopes::default() && account.version == 1)
    })
}

impl Api {
    pub(crate) async fn set_up(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: SetupRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        require_tls(exchange)?;
        let ended = || {
            let detail =
                "the address was used already, or has expired; log in with the keys of the first start";
            Error::Gone(detail.to_owned()).with(ErrorCode::LinkEnded)
        };
        let json = self
            .secrets
            .unseal(CONTEXT, &request.token)
            .map_err(|_| ended())?;
        let Setup(association, expires_at) = serde_json::from_slice(&json).map_err(|_| ended())?;
        let is_open =
            || clock::now_ms() < expires_at && needs_administrator(&self.registrar.current(), association);
        if !is_open() {
            return Err(ended());
        }
        let min_count = own_password_length(&self.registrar.current(), association);
        check_length("password", &request.password, min_count)?;
        let fields = json!({
            "Username": request.username, "Password": request.password, "AccessRights": "RW", "Chroot": "/",
            "Scopes": Scopes::management(), "SelfService": true,
        });
        let mut account: AccountRequest = serde_json::from_value(fields).map_err(crate::internal)?;
        let password_hash = account.hash_password(&self.registrar, association).await?;
        // Hashing takes long enough for another request to come between.
        if !is_open() {
            return Err(ended());
        }
        let author = Author {
            actor: "account".to_owned(),
            name: request.username.clone(),
            ..exchange.author()
        };
        let id = create(
            &self.registrar,
            association,
            account.into_new(password_hash, &author)?,
            author.clone(),
        )
        .await?;
        // Of two simultaneous requests, the registry has ordered one first.
        let registry = self.registrar.current();
        let mut accounts = registry
            .association_state(association)
            .into_iter()
            .flat_map(|state| state.accounts());
        if accounts.any(|account| account.id < id && account.logins.scopes != Scopes::default()) {
            self.registrar
                .submit(RegistryCommand::DeleteAccount { association, id })
                .await?;
            return Err(ended());
        }
        if request.keep_replaced == Some(true) {
            let change = AssociationChange {
                keep_replaced: Some(true),
                ..AssociationChange::default()
            };
            let command = RegistryCommand::ChangeAssociation {
                key: association,
                change,
            };
            self.registrar.submit_by(author, command).await?;
        }
        let login = registry.login_of(association, &request.username);
        self.created(exchange, &json!({"login": login})).await
    }
}
