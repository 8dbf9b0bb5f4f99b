//! The setup address, and `POST /apiaccess/setup`, which creates the first administrator.
//!
//! Nothing stores that token. It is sealed, and works only while no account of the association has scopes, and none
//! that is newer than the token was changed or deleted. So it works once.

use filegrid_auth::{FIRST_ASSOCIATION, RegistryWriter, Scopes};
use filegrid_base::clock;
use filegrid_base::error::Error;
use filegrid_base::error_code::ErrorCode;
use filegrid_common::registry::{AssociationChange, Author, Registry, RegistryCommand};
use filegrid_http::exchange::Exchange;
use filegrid_tree::AssociationId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::require_tls;
use crate::accounts::invitations::own_password_length;
use crate::accounts::request::{AccountRequest, check_length, create};
use crate::admin::{Admin, association_key, find_association};
use crate::limits::{LOGIN_BODY_MAX_BYTES, SETUP_LIFETIME_MS};
use crate::request::body;
use crate::response::to_json;
use crate::{Api, ApiSettings};

/// Context with which tokens are sealed.
const CONTEXT: &str = "setup";

/// Content of a token.
#[derive(Serialize, Deserialize)]
struct Setup {
    association: AssociationId,
    expires_at: i64,
    /// ID of the first account that is newer than the token. Tokens of version 0.5 are arrays without it.
    #[serde(default)]
    next_account: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct SetupRequest {
    #[serde(default, deserialize_with = "body::flag")]
    keep_replaced: Option<bool>,
    #[serde(default)]
    company: Option<String>,
    token: String,
    username: String,
    password: String,
}

/// Returns the address at which a browser creates the first administrator of an association.
///
/// # Errors
///
/// [`Error::Conflict`] if the association has an administrator, or if the node serves no pages.
pub fn setup_url(
    registrar: &RegistryWriter,
    settings: &ApiSettings,
    association: AssociationId,
) -> Result<String, Error> {
    let registry = registrar.current();
    let state = find_association(&registry, association)?;
    if let Some(account) = state.accounts().find(|account| account.is_manager()) {
        return Err(Error::Conflict(format!(
            "the account {:?} already has management scopes; create an account with the role administrator, or give \
             an administrator a new password",
            account.username
        )));
    }
    let own_url = || settings.ports.get()?.own_url.clone();
    let url = settings.external_url.clone().or_else(own_url);
    let url = url.ok_or_else(|| Error::Conflict("this node serves no pages; set listen_tls".to_owned()))?;
    let setup = Setup {
        association,
        expires_at: clock::now_ms() + SETUP_LIFETIME_MS,
        next_account: state.association().next_account,
    };
    let token = registrar.secrets().seal(CONTEXT, &to_json(&setup)?)?;
    Ok(format!("{url}/#setup={token}"))
}

impl Setup {
    fn is_open(&self, registry: &Registry) -> bool {
        let Some(state) = registry.association_state(self.association) else {
            return false;
        };
        let newer_ids = self.next_account.max(1)..state.association().next_account;
        let is_untouched = |id| (registry.account(self.association, id)).is_some_and(|one| one.version == 1);
        clock::now_ms() < self.expires_at
            && !state.accounts().any(|account| account.is_manager())
            && newer_ids.into_iter().all(is_untouched)
    }
}

impl SetupRequest {
    /// Returns the checked change of the association itself; `None` without one.
    fn change_of(&self, registry: &Registry, key: AssociationId) -> Result<Option<RegistryCommand>, Error> {
        // Any other name is the operator's choice.
        let is_unnamed = registry.associations().count() == 1
            && find_association(registry, key)?.association().name == FIRST_ASSOCIATION;
        let change = AssociationChange {
            name: self.company.clone().filter(|_| is_unnamed),
            keep_replaced: self.keep_replaced.filter(|is_set| *is_set),
            ..AssociationChange::default()
        };
        if change == AssociationChange::default() {
            return Ok(None);
        }
        let command = RegistryCommand::ChangeAssociation { key, change };
        registry.resolve(&command)?;
        Ok(Some(command))
    }
}

impl Admin {
    pub(crate) async fn issue_setup_url(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let url = setup_url(&self.registrar, &self.settings, association_key(exchange)?)?;
        self.json_of(exchange, &json!({"url": url})).await
    }
}

impl Api {
    pub(crate) async fn set_up(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let request: SetupRequest = body::read_up_to(exchange, LOGIN_BODY_MAX_BYTES).await?;
        require_tls(exchange)?;
        let ended = || {
            let detail = "the address was used already, or has expired; filegridctl setup prints a new one";
            Error::Gone(detail.to_owned()).with(ErrorCode::LinkEnded)
        };
        let json = self
            .secrets
            .unseal(CONTEXT, &request.token)
            .map_err(|_| ended())?;
        let setup: Setup = serde_json::from_slice(&json).map_err(|_| ended())?;
        let association = setup.association;
        let is_open = || setup.is_open(&self.registrar.current());
        if !is_open() {
            return Err(ended());
        }
        let min_count = own_password_length(&self.registrar.current(), association);
        check_length("password", &request.password, min_count)?;
        let naming = request.change_of(&self.registrar.current(), association)?;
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
        let mut accounts = registry.accounts_of(association);
        if accounts.any(|account| account.id < id && account.is_manager()) {
            self.registrar
                .submit(RegistryCommand::DeleteAccount { association, id })
                .await?;
            return Err(ended());
        }
        if let Some(command) = naming {
            self.registrar.submit_by(author, command).await?;
        }
        let login = registry.login_of(association, &request.username);
        self.created(exchange, &json!({"login": login})).await
    }
}
